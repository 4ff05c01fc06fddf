"""Fetch the state of machines, nodes, storages and backups as structured data."""
