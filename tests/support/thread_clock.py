"""A virtual clock for power actions that run in real threads."""

import threading
import time


class ThreadClock(threading.local):
    """Replaces the `time` module. Only `sleep` advances it, and returns at once.

    A busy computer therefore cannot make an action time out. Each thread has its own time, so
    that one action's wait does not use up the time of a concurrent action.
    """

    def __init__(self):
        self._now = time.monotonic()  # the transport compares deadlines with the real clock

    def monotonic(self):
        return self._now

    def sleep(self, seconds):
        self._now += seconds
