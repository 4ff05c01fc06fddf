"""Checks of storages and their space."""
