"""Checks of Ceph."""
