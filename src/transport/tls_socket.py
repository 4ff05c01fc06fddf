"""A TLS socket whose timeout covers a whole response.

The timeout of requests applies to each read, so a response that trickles would never end. A proxy's
reply to CONNECT, and a tunnel through an https:// proxy, do not use this socket.
"""

import ssl
import time
from typing import Any, override


class DeadlineSocket(ssl.SSLSocket):
    """Starts the timeout at the first read after a request, and does not restart it."""

    _deadline: float | None = None

    @override
    def sendall(self, *args: Any) -> None:
        self._deadline = None
        super().sendall(*args)

    @override
    def recv_into(self, *args: Any) -> int:
        if timeout := self.gettimeout():
            now = time.monotonic()
            self._deadline = self._deadline or now + timeout
            if now >= self._deadline:
                raise TimeoutError("The read operation timed out")
            self.settimeout(self._deadline - now)
        return super().recv_into(*args)
