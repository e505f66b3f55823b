"""Lets one thread end the network waits and the pauses of another.

The client's logic is written once, with blocking sockets. To make it interruptible, a call can run
inside a `Scope`. Every socket and every pause registers with the current scope, and cancelling the
scope shuts those sockets down and wakes those pauses. The interrupted code then raises `Cancelled`.
"""

import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar


class Cancelled(BaseException):
    """The current scope was cancelled. It is no `Exception`, so that no retry loop catches it."""


class Scope:
    """Work that can be cancelled as a whole, from any thread."""

    def __init__(self) -> None:
        self.cancelled = threading.Event()
        # Reentrant, because a signal handler may cancel the scope of the thread that it runs in.
        self._lock = threading.RLock()
        self._interrupts: set[Callable[[], object]] = set()

    def cancel(self) -> None:
        with self._lock:
            self.cancelled.set()
            for interrupt in [*self._interrupts]:
                with suppress(OSError):
                    interrupt()

    @contextmanager
    def entered(self) -> Iterator[None]:
        """Makes this the current scope."""
        before = CURRENT.set(self)
        try:
            yield
        finally:
            CURRENT.reset(before)

    @contextmanager
    def calling(self, interrupt: Callable[[], object]) -> Iterator[None]:
        """Calls `interrupt` if this scope is cancelled meanwhile."""
        with self._lock:
            self._interrupts.add(interrupt)
        try:
            yield
        finally:
            with self._lock:
                self._interrupts.remove(interrupt)

    @contextmanager
    def watching(self, watched: socket.socket) -> Iterator[None]:
        # The owner may close its descriptor at any moment, and the system then reuses the number.
        # A duplicate always refers to the same connection.
        with (
            socket.fromfd(watched.fileno(), watched.family, watched.type) as duplicate,
            self.calling(lambda: duplicate.shutdown(socket.SHUT_RDWR)),
        ):
            yield


CURRENT: ContextVar[Scope | None] = ContextVar("consortium_scope", default=None)


def check() -> None:
    """Raises `Cancelled` if the current scope has been cancelled."""
    if (scope := CURRENT.get()) and scope.cancelled.is_set():
        raise Cancelled


def sleep(seconds: float) -> None:
    """Like `time.sleep`, but raises `Cancelled` as soon as the current scope is cancelled."""
    if scope := CURRENT.get():
        scope.cancelled.wait(seconds)
        check()
    else:
        time.sleep(seconds)


@contextmanager
def interruptible(watched: socket.socket) -> Iterator[None]:
    """Shuts `watched` down if the current scope is cancelled, and then raises `Cancelled`."""
    if not (scope := CURRENT.get()):
        yield
        return
    with scope.watching(watched):
        check()
        try:
            yield
        except Exception:
            # The failure is our own doing, so it must not count against the member.
            check()
            raise
        check()
