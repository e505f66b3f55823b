"""Runs blocking calls and streams in threads, for the classes that serve `asyncio` programs."""

import asyncio
import threading
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Generic, Protocol, Self, TypeVar

from .cancellation import Cancelled, Scope
from .errors import Unreachable

R = TypeVar("R")
T = TypeVar("T")
Item_co = TypeVar("Item_co", covariant=True)
Position_co = TypeVar("Position_co", covariant=True)

CLOSED = "the client was closed; a write may still execute"


def in_thread(scope: Scope, work: Callable[[], R]) -> "asyncio.Future[R]":
    """Starts `work` inside `scope`. If the scope interrupts it, it raises `Unreachable`."""
    loop = asyncio.get_running_loop()
    future: asyncio.Future[R] = loop.create_future()

    def deliver(finish: Callable[[], object]) -> None:
        if not future.done():
            finish()

    def run() -> None:
        finish: Callable[[], object]
        try:
            with scope.entered():
                finish = partial(future.set_result, work())
        except Cancelled:
            # The caller's task was not cancelled, or nobody would be waiting for this future.
            finish = partial(future.set_exception, Unreachable(CLOSED))
        except Exception as error:
            finish = partial(future.set_exception, error)
        # The loop may have been closed since the call was cancelled.
        with suppress(RuntimeError):
            loop.call_soon_threadsafe(deliver, finish)

    # The loop's own executor has so few threads that calls would wait for each other.
    threading.Thread(target=run, name="consortium", daemon=True).start()
    return future


class Stream(Protocol[Item_co, Position_co]):
    """What `Events`, `Feed` and `Follower` have in common."""

    @property
    def position(self) -> Position_co: ...
    @property
    def _scope(self) -> Scope: ...
    def _next(self, scope: Scope) -> Item_co | None: ...
    def close(self) -> None: ...


class AsyncStream(Generic[T, R]):
    """Adapts a blocking stream to `async for` and `async with`.

    Cancelling a wait closes the connection and loses no event, because the next wait resumes at
    `position`. Only one task at a time may wait for the next event.
    """

    def __init__(self, connect: Callable[[], Awaitable[Stream[T, R]]], start: R) -> None:
        self._connect, self.position = connect, start
        self._events: Stream[T, R] | None = None
        # The thread that fetches the next event. It outlives a wait that is cancelled, because it
        # may already have taken an event from the stream.
        self._step: asyncio.Future[T | None] | None = None
        self._is_waiting = False

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> T:
        if self._is_waiting:
            raise RuntimeError("another task is already waiting for the next event")
        self._is_waiting = True
        try:
            event = await self._next()
        except asyncio.CancelledError:
            await self.close()
            raise
        finally:
            self._is_waiting = False
        if event is None:
            raise StopAsyncIteration
        return event

    async def _next(self) -> T | None:
        events = self._events = self._events or await self._connect()
        scope = events._scope
        if self._step and (event := await self._finish(self._step, events)):
            return event
        self._step = in_thread(scope, partial(events._next, scope))
        # If the wait is abandoned, asyncio must not log the step's error as never retrieved.
        self._step.add_done_callback(lambda step: step.cancelled() or step.exception())
        return await self._finish(self._step, events)

    async def _finish(self, step: "asyncio.Future[T | None]", events: Stream[T, R]) -> T | None:
        await asyncio.wait([step])
        self._step, self.position = None, events.position
        return step.result()

    async def close(self) -> None:
        """Closes the connection, and ends a wait in another task. Iterating again reconnects."""
        if self._events:
            self._events.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()
