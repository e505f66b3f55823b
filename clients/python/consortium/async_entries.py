"""The calls on entries for `asyncio` programs. `Entries` documents them."""

from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Generator
from dataclasses import dataclass, replace
from functools import wraps
from typing import Any, Concatenate, ParamSpec, Protocol, Self, TypeVar

from .async_stream import AsyncStream
from .encoding import Text
from .entries import Entries, Entry, EntryListing, Follower, Reload
from .interface import ClientInterface
from .records import Moment, check_moment

P = ParamSpec("P")
R = TypeVar("R")


class Runner(Protocol):
    """The part of `AsyncClient` that its entries use."""

    async def _connected(self) -> ClientInterface: ...
    async def _run(self, work: Callable[[], R]) -> R: ...
    def _track(self, stream: AsyncStream[Any, Any]) -> None: ...


def awaited(
    method: Callable[Concatenate[Entries, P], R],
) -> Callable[Concatenate["AsyncEntries", P], Coroutine[Any, Any, R]]:
    """Returns a coroutine method with the same arguments and result as `method`."""

    @wraps(method)
    async def call(self: "AsyncEntries", /, *args: P.args, **kwargs: P.kwargs) -> R:
        return await self._call(lambda entries: method(entries, *args, **kwargs))

    return call


@dataclass(frozen=True)
class AsyncEntries:
    """Like `Entries`, from `AsyncClient.entries`. A cancelled write may still execute."""

    _client: Runner
    _at: Moment | None = None
    _fetches: bool = True
    _rewrites_erased: bool = False
    _accepts_neighbours: bool = False

    def at(self, moment: Moment) -> Self:
        """Like `Entries.at`."""
        check_moment(moment)
        return replace(self, _at=moment)

    def withholding(self) -> Self:
        """Like `Entries.withholding`."""
        return replace(self, _fetches=False)

    def with_neighbours(self) -> Self:
        """Like `Entries.with_neighbours`."""
        return replace(self, _accepts_neighbours=True)

    def rewriting_erased(self) -> Self:
        """Like `Entries.rewriting_erased`."""
        return replace(self, _rewrites_erased=True)

    write = awaited(Entries.write)
    write_json = awaited(Entries.write_json)
    set = awaited(Entries.set)
    delete = awaited(Entries.delete)
    forget = awaited(Entries.forget)
    transact = awaited(Entries.transact)
    read = awaited(Entries.read)
    prove = awaited(Entries.prove)

    def list(self, prefix: Text = "") -> "PendingEntries":
        """Like `Entries.list`, for use with `await` or `async for`."""
        return PendingEntries(self._client, lambda: self._call(lambda each: each.list(prefix)))

    def history(self, key: Text) -> "PendingEntries":
        """Like `Entries.history`, for use with `await` or `async for`."""
        return PendingEntries(self._client, lambda: self._call(lambda each: each.history(key)))

    def follow(self, prefix: Text, position: int | str, reveal: bool = False) -> "AsyncFollower":
        """Like `Entries.follow`."""

        async def connect() -> Follower:
            return Entries(await self._client._connected()).follow(prefix, position, reveal)

        follower = AsyncFollower(connect, str(position))
        self._client._track(follower)
        return follower

    async def _call(self, work: Callable[[Entries], R]) -> R:
        client = await self._client._connected()
        entries = Entries(
            client, self._at, self._fetches, self._rewrites_erased, self._accepts_neighbours
        )
        return await self._client._run(lambda: work(entries))


class AsyncEntryListing:
    """An `EntryListing` for `async for`, with the same `position`."""

    def __init__(self, client: Runner, listing: EntryListing) -> None:
        self._client, self._listing, self.position = client, listing, listing.position

    async def __aiter__(self) -> AsyncIterator[Entry]:
        entries = iter(self._listing)
        while entry := await self._client._run(lambda: next(entries, None)):
            yield entry


class PendingEntries:
    """A listing that has not been requested yet. Await it to get its position, or iterate."""

    def __init__(self, client: Runner, start: Callable[[], Awaitable[EntryListing]]) -> None:
        self._client, self._start = client, start

    def __await__(self) -> Generator[Any, None, AsyncEntryListing]:
        return AsyncEntryListing(self._client, (yield from self._start().__await__()))

    async def __aiter__(self) -> AsyncIterator[Entry]:
        async for entry in await self:
            yield entry


class AsyncFollower(AsyncStream[Entry | Reload, str]):
    """Like `Follower`, but for `async for` and `async with`."""
