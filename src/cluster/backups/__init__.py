"""Backup jobs with their runs, results and retention, and replication jobs."""
