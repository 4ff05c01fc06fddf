"""Formatting of numbers and times, and sanitising of untrusted text."""
