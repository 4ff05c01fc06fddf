"""Checks of backups and replication."""
