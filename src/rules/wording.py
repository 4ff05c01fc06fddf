"""Phrases that the findings of several rules share."""

from collections.abc import Sequence, Sized


def inflect(items: Sized, singular: str, plural: str) -> str:
    """Choose the words that agree with the number of items."""
    return singular if len(items) == 1 else plural


def run_on(nodes: Sequence[str], command: str) -> str:
    """Advise running a command. Example: Run pvesm status on pve1."""
    return f"Run {command} on {inflect(nodes, nodes[0], 'each affected node')}."
