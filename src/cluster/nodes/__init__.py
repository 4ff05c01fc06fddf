"""Nodes: their state, load and votes, and what a migration, reboot or failover would do."""
