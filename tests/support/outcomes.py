"""Fail a test whose tool call ends in an error or a crash that the test does not expect.

Many tests assert that something is absent, and it is absent from an error message too.
"""

from enum import Enum, auto

# From src/app/calls.py and src/diagnostics/rules/base.py, which are slow to import.
CRASH_MESSAGES = (
    "The MCP server could not process a response from Proxmox.",  # of the whole tool
    "unexpected response from Proxmox, see the server log",  # of a rule or a detail
)


class Outcome(Enum):
    """How a test expects a tool call to end."""

    SUCCESS = auto()
    ERROR = auto()  # one that the product foresees, such as a refusal
    SUCCESS_OR_ERROR = auto()  # the test itself checks which, as a golden file does
    CRASH = auto()  # only for the tests of CRASH_MESSAGES


def assert_outcome(text: str, is_error: bool, expected: Outcome) -> None:
    if any(message in text for message in CRASH_MESSAGES):
        outcome = Outcome.CRASH
    else:
        outcome = Outcome.ERROR if is_error else Outcome.SUCCESS
    is_allowed = expected is Outcome.SUCCESS_OR_ERROR and outcome is not Outcome.CRASH
    assert outcome is expected or is_allowed, f"Expected {expected}, but got {outcome}: {text}"


def expect_error_if(condition: bool) -> Outcome:
    return Outcome.ERROR if condition else Outcome.SUCCESS
