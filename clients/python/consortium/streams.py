"""Iterates over a stream of the Rust client, such as a follower."""

import threading
from collections.abc import Callable
from typing import TYPE_CHECKING, Generic, Self, TypeVar

from .native import Blocking, Fields, Wait, call_now, finish, result_of, start

if TYPE_CHECKING:
    from ._native import Call, Handle

T = TypeVar("T")
Position = TypeVar("Position", int, str)


class AsyncStream(Generic[T, Position]):
    """Items for `async for` and `async with`. A cancelled `anext` loses none of them."""

    def __init__(self, handle: "Handle", wait: Wait, convert: Callable[[Fields], T]) -> None:
        self.handle = handle
        self._wait = wait
        self._convert = convert
        self._reading = threading.Lock()
        # The request for the next item outlives a cancelled wait, because it may just have ended.
        self._request: Call | None = None
        self._received = 0

    @property
    def position(self) -> Position:
        """Where a new stream continues after the items that this one has delivered."""
        position: Position = call_now(self.handle, "position", received=self._received)
        return position

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> T:
        if not self._reading.acquire(blocking=False):
            raise RuntimeError("another task or thread is already waiting for this stream")
        try:
            if not self._request:
                self._request = start(self.handle, "next", {})
            await self._wait(self._request)
            request, self._request = self._request, None
            item = result_of(request)
            if item is None:
                raise StopAsyncIteration
            self._received += 1
            return self._convert(item)
        finally:
            self._reading.release()

    async def close(self) -> None:
        """Releases the connection, and ends the iteration, also in another task or thread."""
        call_now(self.handle, "close")

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


class Stream(Blocking[AsyncStream[T, Position]]):
    """Items for `for` and `with`. `next` waits until there is one."""

    @property
    def position(self) -> Position:
        """Where a new stream continues after the items that this one has delivered."""
        return self._inner.position

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> T:
        try:
            return finish(anext(self._inner))
        except StopAsyncIteration:
            raise StopIteration from None

    def close(self) -> None:
        """Releases the connection, and ends the iteration, also in another thread."""
        finish(self._inner.close())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
