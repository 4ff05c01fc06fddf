"""The programs behind the `python -m tests.NAME` commands."""
