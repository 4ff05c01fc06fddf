"""Ceph: its status, daemons, storages and CRUSH map."""
