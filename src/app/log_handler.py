"""Write the log to stderr, without depending on the MCP client to read it."""

import logging
import sys
from contextlib import suppress
from logging.handlers import QueueHandler
from queue import Full, Queue
from threading import Thread
from typing import TextIO, override

MAX_WAITING_LINES = 10_000
FLUSH_TIMEOUT = 0.5  # seconds
FORMATTER = logging.Formatter("%(asctime)s %(levelname)s %(message)s", "%Y-%m-%dT%H:%M:%S%z")


def enable_audit_log() -> logging.Logger:
    """Return the server's logger, at the audit log's level unless the program has set one."""
    log = logging.getLogger("mcp-proxmox")
    log.setLevel(log.level or logging.INFO)
    return log


class NonBlockingHandler(QueueHandler):
    """Passes log lines to a writer thread, so that an unread stderr blocks neither calls nor exit.

    If the queue is full, new lines are dropped. A power action is sent even then: an emergency stop
    must not depend on the log, and Proxmox records each action as a task.
    """

    queue: Queue[logging.LogRecord]

    def __init__(self) -> None:
        super().__init__(Queue(MAX_WAITING_LINES))
        self.setFormatter(FORMATTER)
        # A blocked StreamHandler would hold its lock, for which logging waits at exit.
        Thread(target=self._process_queue, args=[_open_stderr()], daemon=True).start()

    @override
    def enqueue(self, record: logging.LogRecord) -> None:
        with suppress(Full):  # logging would report it on the blocked stderr
            super().enqueue(record)

    @override
    def flush(self) -> None:
        """Wait briefly for the queued lines. Python calls this at exit."""
        with self.queue.all_tasks_done:  # like Queue.join, which has no timeout
            self.queue.all_tasks_done.wait_for(self._is_idle, FLUSH_TIMEOUT)

    def _is_idle(self) -> bool:
        return not self.queue.unfinished_tasks

    def _process_queue(self, stream: TextIO) -> None:
        while True:
            record = self.queue.get()
            with suppress(OSError, ValueError):  # the error could only be reported on this stream
                stream.write(f"{record.getMessage()}\n")
                stream.flush()
            self.queue.task_done()


def _open_stderr() -> TextIO:
    """Return a separate stream: Python aborts at exit if a thread is blocked in sys.stderr."""
    if sys.stderr is not sys.__stderr__:  # the program has redirected it
        return sys.stderr
    return open(2, "w", encoding="utf-8", errors="backslashreplace", closefd=False)
