"""The state of machines, nodes, storages and backups, as data without sentences."""
