"""The outcome of a queued put, which one thread sets while another waits for it.

It replaces `concurrent.futures.Future`, whose condition variable costs about as much as signing
the put, partly through the garbage collector. It needs no lock, because appending to a list and
removing from it are atomic.

Invariants:
- Only the first call of `end` or `cancel` counts.
- Each callback runs once, in the thread that ends the put or in the one that adds it later.
"""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from .cancellation import Cancelled
from .results import Result

DEFERRED: ContextVar[list[Callable[[], object]] | None] = ContextVar("deferred", default=None)


class Outcome:
    """A result, an error, or None if nothing was sent and the caller must submit the put itself."""

    __slots__ = ("_callbacks", "_ends")

    def __init__(self) -> None:
        self._ends: list[Result | BaseException | None] = []
        self._callbacks: list[Callable[[], object]] = []

    def has_ended(self) -> bool:
        return bool(self._ends)

    def end(self, value: Result | BaseException | None) -> None:
        if not self._ends:
            self._ends.append(value)
            self._notify()

    def cancel(self) -> None:
        if not self._ends:
            self.end(Cancelled())

    def on_end(self, callback: Callable[[], object]) -> None:
        self._callbacks.append(callback)
        if self._ends:
            self._notify()

    def result(self) -> Result | None:
        """Waits for the end, and raises it if it is an error."""
        if not self._ends:
            ended = threading.Lock()
            ended.acquire()
            self.on_end(ended.release)
            ended.acquire()
        if isinstance(value := self._ends[0], BaseException):
            raise value
        return value

    def _notify(self) -> None:
        while self._callbacks:
            try:
                callback = self._callbacks.pop()
            except IndexError:
                # Another thread has taken the last one.
                return
            callback()


@contextmanager
def ending_together() -> Iterator[None]:
    """Holds back the calls of `after_ends` while several puts end.

    If an event loop woke for the first one, that caller's next put would need a round of its own.
    """
    deferred: list[Callable[[], object]] = []
    before = DEFERRED.set(deferred)
    try:
        yield
    finally:
        DEFERRED.reset(before)
        for wake in deferred:
            wake()


def after_ends(wake: Callable[[], object]) -> None:
    """Calls `wake` as soon as the puts that are ending together have all ended."""
    if (deferred := DEFERRED.get()) is None:
        wake()
    else:
        deferred.append(wake)
