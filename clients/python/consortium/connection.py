"""The Rust client that one `Client` or `AsyncClient` shares with its entries and streams."""

import inspect
import os
import threading
import warnings
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, TypeVar
from weakref import WeakSet

from .errors import SigningWarning
from .invisible import printable
from .native import Fields, Wait, call_now, complete, start
from .streams import AsyncStream

if TYPE_CHECKING:
    from ._native import Call, Handle

T = TypeVar("T")


class Connection:
    def __init__(self, settings: Fields, wait: Wait) -> None:
        self._settings = settings
        self.wait = wait
        self._open()

    def _open(self) -> None:
        self._handle: Handle = call_now(None, "open", **self._settings)
        self._streams: WeakSet[AsyncStream[Any, Any]] = WeakSet()
        self._streams_lock = threading.Lock()
        self._process_id = os.getpid()

    @property
    def handle(self) -> "Handle":
        # A forked process has neither the threads nor the connections of its parent's client.
        if self._process_id != os.getpid():
            self._open()
        return self._handle

    def start(self, method: str, **arguments: object) -> "Call":
        return start(self.handle, method, arguments)

    async def call(self, method: str, **arguments: object) -> Any:
        return await self.complete(start(self.handle, method, arguments))

    async def complete(self, call: "Call") -> Any:
        try:
            return await complete(call, self.wait)
        finally:
            for message in call_now(self.handle, "warnings"):
                warn_caller(printable(message))

    def follow(
        self, method: str, arguments: Fields, convert: Callable[[Fields], T]
    ) -> AsyncStream[T, Any]:
        stream: AsyncStream[T, Any]
        stream = AsyncStream(call_now(self.handle, method, **arguments), self.wait, convert)
        with self._streams_lock:
            self._streams.add(stream)
        return stream

    def close(self) -> None:
        handle = self.handle
        with self._streams_lock:
            streams = list(self._streams)
        for stream in streams:
            call_now(stream.handle, "close")
        call_now(handle, "close")


def warn_caller(message: str) -> None:
    """Issues a warning for the line that has called into this package."""
    frame, level = inspect.currentframe(), 1
    while frame and frame.f_globals.get("__package__") == __package__:
        frame, level = frame.f_back, level + 1
    warnings.warn(message, SigningWarning, level)
