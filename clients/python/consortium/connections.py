"""Opens HTTP connections to one address, and reuses them.

Connections go straight to the address. Proxy settings in the environment are ignored, and redirects
are not followed, so a request's headers reach no other host.
"""

import io
import os
import selectors
import socket
import ssl
import time
import weakref
from collections import deque
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from http.client import HTTPConnection, HTTPResponse, HTTPSConnection
from typing import Any

from .cancellation import interruptible
from .credentials import Address

IDLE_MAX = 4
"""The most idle connections to one member, which accepts only 256 from all of its clients."""
IDLE_SECONDS = 30.0
"""How long an idle connection is reused. Common proxies close it after 60 seconds."""

Idle = deque[tuple[socket.socket, int, float]]
"""Idle connections, each with the id of the process that used it and the time of that use."""
Selector = getattr(selectors, "PollSelector", selectors.SelectSelector)
"""Unlike the default selector, this one needs only one system call to check a socket once."""


class TimedReader(io.RawIOBase):
    """Reads from a socket until `deadline`."""

    def __init__(self, source: io.RawIOBase) -> None:
        self._source, self.deadline = source, 0.0
        self.may_wait = True

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int | None:
        if not self.may_wait and is_quiet(self._source):
            return None
        if time.monotonic() > self.deadline:
            raise TimeoutError("timed out")
        return self._source.readinto(buffer)

    def close(self) -> None:
        self._source.close()
        super().close()


class TimedResponse(HTTPResponse):
    """Applies the socket's timeout to the whole head, and to each piece of the body.

    Otherwise a faulty member could hold a call for ever by sending one byte at a time.
    """

    def __init__(self, connected: socket.socket, method: str) -> None:
        super().__init__(connected, method=method)
        self._seconds, self._reader = connected.gettimeout() or 0.0, TimedReader(self.fp.detach())
        self._reader.deadline = time.monotonic() + self._seconds
        self.fp = io.BufferedReader(self._reader)

    def read1(self, n: int = -1) -> bytes:
        self._reader.deadline = time.monotonic() + self._seconds
        return super().read1(n)

    def has_more(self) -> bool:
        """Returns whether more of the body has begun to arrive, without waiting for it."""
        self._reader.may_wait = False
        try:
            # A chunk ends with a line break, which is read together with the next one.
            return not self.isclosed() and len(self.fp.peek()) > len(b"\r\n")
        finally:
            self._reader.may_wait = True


class Connections:
    """The connections to one member. Several threads may share them."""

    def __init__(self, address: Address, tls: ssl.SSLContext | None) -> None:
        self._address, self._tls = address, tls
        self._idle: Idle = deque()
        weakref.finalize(self, close_all, self._idle)

    @contextmanager
    def request(
        self, method: str, path: str, body: bytes | None, headers: dict[str, str], seconds: float
    ) -> Iterator[HTTPResponse]:
        """Sends a request and yields its response. Each wait on the socket may take `seconds`."""
        host, port = self._address.host, self._address.port
        line = (
            HTTPSConnection(host, port, context=self._tls)
            if self._tls
            else HTTPConnection(host, port)
        )
        line.response_class = TimedResponse
        line.sock = self._reuse() or self._connect(seconds)
        try:
            line.sock.settimeout(seconds)
            with interruptible(line.sock):
                line.request(method, self._address.path + path, body, headers)
                with line.getresponse() as response:
                    yield response
            if line.sock and response.length == 0 and len(self._idle) < IDLE_MAX:
                self._idle.append((line.sock, os.getpid(), time.monotonic()))
                line.sock = None
        finally:
            line.close()

    def close(self) -> None:
        """Closes the idle connections."""
        close_all(self._idle)

    def _reuse(self) -> socket.socket | None:
        with suppress(IndexError):
            while True:
                idle, process, since = self._idle.pop()
                # After a fork, two processes would write to the same connection.
                is_ours = process == os.getpid()
                if is_ours and time.monotonic() < since + IDLE_SECONDS and is_quiet(idle):
                    return idle
                idle.close()
        return None

    def _connect(self, seconds: float) -> socket.socket:
        """Connects like `socket.create_connection`, but can be cancelled meanwhile."""
        host, port = self._address.host, self._address.port
        failure = OSError(f"{host} has no address")
        for family, kind, _, _, target in socket.getaddrinfo(host, port, type=socket.SOCK_STREAM):
            try:
                with ExitStack() as unfinished:
                    with socket.socket(family, kind) as plain, interruptible(plain):
                        plain.settimeout(seconds)
                        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                        plain.connect(target)
                        tls = self._tls
                        made = tls.wrap_socket(plain, server_hostname=host) if tls else plain.dup()
                        unfinished.enter_context(made)
                    unfinished.pop_all()
                    return made
            except ssl.SSLError:
                raise
            except OSError as error:
                failure = error
        raise failure


def is_quiet(idle: socket.socket | io.RawIOBase) -> bool:
    """Returns False if the other side has closed a connection, or has sent something."""
    with Selector() as selector:
        selector.register(idle, selectors.EVENT_READ)
        return not selector.select(0)


def close_all(idle: Idle) -> None:
    with suppress(IndexError):
        while True:
            idle.pop()[0].close()
