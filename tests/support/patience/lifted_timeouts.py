"""Replacements for the product's timeouts, for tests that use the real clock.

On a busy computer, any request can take longer than the product waits. The product then rightly
reports a timeout, which would fail a test that is about something else. The tests of timeouts
replay a recording on a virtual clock instead.

A server subprocess imports this module before anything else, so it needs only the stdlib.
"""

from concurrent.futures import wait
from types import SimpleNamespace

HANG_TIMEOUT = 300  # seconds until a hanging test fails; no passing test comes close


def wait_patiently(futures, timeout):
    return wait(futures, HANG_TIMEOUT)


STOPPED_CLOCK = SimpleNamespace(monotonic=lambda: 0.0, time=lambda: 0.0)
REPLACEMENTS_BY_MODULE = {
    "src.client": {"CONNECT_TIMEOUT": HANG_TIMEOUT, "READ_TIMEOUT": HANG_TIMEOUT},
    "src.power.execute": {"CALL_TIMEOUT": HANG_TIMEOUT},
    "src.power.wait": {"POWER_TIMEOUT": HANG_TIMEOUT},
    "src.transport.agent_queue": {"time": STOPPED_CLOCK},  # so that no lock is too old
    "src.transport.api": {"wait": wait_patiently},  # each wait for a response ends up here
    "src.transport.cache": {"time": STOPPED_CLOCK},  # so that no response expires between calls
    "src.transport.failover": {"HEAD_START": HANG_TIMEOUT},
    "src.transport.reader": {"MAX_OVERRUN": HANG_TIMEOUT},
}
