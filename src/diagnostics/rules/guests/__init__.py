"""Checks of machines and their tasks."""
