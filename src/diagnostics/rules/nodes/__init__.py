"""Checks of nodes, and of the cluster that they form."""
