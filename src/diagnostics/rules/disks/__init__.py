"""Checks of physical disks, ZFS pools and SAN paths."""
