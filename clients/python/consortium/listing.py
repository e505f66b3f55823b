"""The entries under a prefix, or the versions of a key, as one state of the ledger has them."""

import json
from collections.abc import AsyncIterator, Callable, Generator, Iterator
from dataclasses import dataclass, field, replace
from typing import Any, Generic, TypeVar

from .connection import Connection
from .native import Blocking, Fields, complete, finish, start

T = TypeVar("T")


@dataclass(frozen=True)
class FirstPage(Generic[T]):
    items: tuple[T, ...]
    proof: dict[str, Any] | None = field(repr=False)
    """The proof of the stored keys and values, if the listing is from a `Client` itself."""


@dataclass(frozen=True)
class PendingListing(Generic[T]):
    """A listing that has not been requested yet. Await it to get its position, or iterate."""

    _connection: Connection = field(repr=False)
    _method: str
    _arguments: Fields = field(repr=False)
    _convert: Callable[[Fields], T] = field(repr=False)

    def __await__(self) -> Generator[Any, None, "AsyncListing[T]"]:
        return self._open().__await__()

    async def __aiter__(self) -> AsyncIterator[T]:
        async for item in await self:
            yield item

    async def _open(self) -> "AsyncListing[T]":
        opened = await self._connection.call(self._method, **self._arguments)
        first = await self._next_page(opened)
        return AsyncListing(self, opened, first or {"entries": []})

    async def _next_page(self, opened: Fields) -> Fields | None:
        request = start(opened["stream"], "next", {})
        page: Fields | None = await complete(request, self._connection.wait)
        return page


class AsyncListing(Generic[T]):
    """A `Listing` for `async for`."""

    def __init__(self, request: PendingListing[T], opened: Fields, first: Fields) -> None:
        self.position: str = opened["position"]
        self.event: int = opened["sequence"]
        self.height: int = opened["height"]
        self._request = request
        self._first = first
        self._unread: Fields | None = opened

    @property
    def first(self) -> FirstPage[T]:
        items = tuple(map(self._request._convert, self._first["entries"]))
        proof = self._first.get("proof")
        return FirstPage(items, json.loads(proof) if proof else None)

    async def __aiter__(self) -> AsyncIterator[T]:
        opened, self._unread = self._unread, None
        if not opened:
            # The pages are not kept, so a further iteration reads the same state again.
            at = self._request._arguments.get("at") or {"height": self.height}
            arguments = self._request._arguments | {"at": at}
            async for item in replace(self._request, _arguments=arguments):
                yield item
            return

        page: Fields | None = self._first
        while page:
            for entry in page["entries"]:
                yield self._request._convert(entry)
            page = await self._request._next_page(opened)


class Listing(Blocking[AsyncListing[T]]):
    """Items that are fetched page by page, all from the same state."""

    def __init__(self, request: PendingListing[T]) -> None:
        super().__init__(finish(request))
        self.position = self._inner.position
        """From here, `follow` and `changes` give every change after this listing."""
        self.event = self._inner.event
        """The first event after this state."""
        self.height = self._inner.height

    @property
    def first(self) -> FirstPage[T]:
        return self._inner.first

    def __iter__(self) -> Iterator[T]:
        items = aiter(self._inner)
        while True:
            try:
                yield finish(anext(items))
            except StopAsyncIteration:
                return
