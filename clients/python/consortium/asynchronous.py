"""The client for `asyncio` programs.

Each call runs the blocking client's method in a thread of its own, except that puts share the
threads of put_queue.py. Both clients therefore verify and retry in exactly the same way, and
neither checking proofs nor writing an id to disk stalls the event loop. Cancelling a call shuts
down its sockets (see cancellation.py), which ends the thread.
"""

import asyncio
import ssl
import threading
import weakref
from collections.abc import AsyncIterator, Callable, Coroutine, Generator, Iterable
from contextlib import suppress
from functools import partial, wraps
from typing import Any, Concatenate, Generic, ParamSpec, Self, TypeVar

from . import sealing
from .async_entries import AsyncEntries
from .async_stream import CLOSED, AsyncStream, in_thread
from .cancellation import Scope
from .client import Client
from .credentials import Credentials, File
from .effects import Change
from .encoding import Text, raw
from .errors import Error, Unreachable
from .event_proofs import Event
from .events import Events
from .feed import Feed
from .keys import Key
from .listing import Listing
from .operations import encode_put
from .outcome import Outcome, after_ends
from .proofs import Genesis, Page, Result
from .put_queue import Grouping, PutQueue

P = ParamSpec("P")
R = TypeVar("R")
T = TypeVar("T")

CALLS_MAX = 64
"""The most calls of one client that run at once. A member accepts 256 connections in total."""


class Relay:
    """Passes the outcomes of puts to an event loop, and wakes it only once for many of them."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self._lock = threading.Lock()
        self._ended: list[asyncio.Future[None]] = []
        self._is_starting = False

    def start_soon(self, queue: PutQueue) -> None:
        """Starts a round after the other tasks that are ready to run, so that they can join it."""

        def start() -> None:
            self._is_starting = False
            queue.start()

        if not self._is_starting:
            self._is_starting = True
            self.loop.call_soon(start)

    def end_of(self, outcome: Outcome) -> "asyncio.Future[None]":
        """Returns a future that completes when `outcome` has."""
        future: asyncio.Future[None] = self.loop.create_future()
        outcome.on_end(partial(self._add, future))
        return future

    def _add(self, future: "asyncio.Future[None]") -> None:
        with self._lock:
            self._ended.append(future)
            if len(self._ended) > 1:
                return
        after_ends(self._wake)

    def _wake(self) -> None:
        # The loop may have been closed since the put was cancelled.
        with suppress(RuntimeError):
            self.loop.call_soon_threadsafe(self._deliver)

    def _deliver(self) -> None:
        with self._lock:
            ended, self._ended = self._ended, []
        for future in ended:
            if not future.done():
                future.set_result(None)


def awaited(
    method: Callable[Concatenate[Client, P], R],
) -> Callable[Concatenate["AsyncClient", P], Coroutine[Any, Any, R]]:
    """Returns a coroutine method with the same arguments and result as `method`."""

    @wraps(method)
    async def call(self: "AsyncClient", /, *args: P.args, **kwargs: P.kwargs) -> R:
        client = await self._connected()
        return await self._run(lambda: method(client, *args, **kwargs))

    return call


def listed(
    method: Callable[Concatenate[Client, P], Listing[T]],
) -> Callable[Concatenate["AsyncClient", P], "PendingListing[T]"]:
    """Returns a method with the same arguments as `method`, for use with `await` or `async for`."""
    fetch = awaited(method)

    @wraps(method)
    def call(self: "AsyncClient", /, *args: P.args, **kwargs: P.kwargs) -> "PendingListing[T]":
        async def start() -> AsyncListing[T]:
            return AsyncListing(self, await fetch(self, *args, **kwargs))

        return PendingListing(start)

    return call


class AsyncClient:
    """A `Client` whose methods are coroutines. It takes the same arguments.

    Use it with `async with`, or call `close`. A cancelled write may still execute, so give it an
    `id` if you may want to repeat it.
    """

    def __init__(
        self,
        urls: str | Iterable[str] | None,
        genesis: Genesis | str,
        key: Key | None = None,
        *,
        timeout: float = 30.0,
        tls: ssl.SSLContext | None = None,
        credentials: Credentials | Iterable[Credentials] | File = (),
        grouping: Grouping | None = None,
    ) -> None:
        self._client = Client.__new__(Client)
        self._client._configure(urls, key, timeout, tls, credentials, grouping)
        # Fetching the genesis document would block, so it waits until the first call.
        self._chain = None if isinstance(genesis, Genesis) else genesis
        if isinstance(genesis, Genesis):
            self._client.genesis = genesis
        self._slots = asyncio.Semaphore(CALLS_MAX)
        self._calls: set[Scope] = set()
        self._puts: set[Outcome] = set()
        self._relay: Relay | None = None
        self._streams: weakref.WeakSet[AsyncStream[Any, Any]] = weakref.WeakSet()
        # Counts the calls of `close`, which also ends the calls that wait for a slot.
        self._closings = 0

    @classmethod
    async def connect(
        cls,
        urls: str | Iterable[str],
        genesis: Genesis,
        key: Key,
        *,
        timeout: float = 30.0,
        discover: bool = True,
        tls: ssl.SSLContext | None = None,
        grouping: Grouping | None = None,
    ) -> Self:
        """Like `Client.connect`."""
        client = cls(urls, genesis, key, timeout=timeout, tls=tls, grouping=grouping)
        await client._run(lambda: client._client._discover(genesis, key, tls, discover))
        return client

    @property
    def key(self) -> Key | None:
        return self._client.key

    @property
    def genesis(self) -> Genesis:
        """The genesis document. Given only a chain id, `async with` or any call fetches it."""
        if self._chain is not None:
            raise Error("the genesis document has not been fetched yet; use `async with` first")
        return self._client.genesis

    async def __aenter__(self) -> Self:
        await self._connected()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Closes all streams and connections. Calls in progress raise `Unreachable`."""
        self._closings += 1
        for scope in self._calls:
            scope.cancel()
        for outcome in self._puts:
            outcome.end(Unreachable(CLOSED))
        for stream in [*self._streams]:
            await stream.close()
        self._client.close()

    async def _connected(self) -> Client:
        if (chain := self._chain) is not None:
            genesis = await self._run(lambda: self._client._fetch(chain))
            if self._chain is not None:
                self._client.genesis, self._chain = genesis, None
        return self._client

    async def _run(self, work: Callable[[], R]) -> R:
        scope, closings = Scope(), self._closings
        async with self._slots:
            if closings != self._closings:
                raise Unreachable("the client was closed before this call started")
            self._calls.add(scope)
            try:
                return await in_thread(scope, work)
            except asyncio.CancelledError:
                scope.cancel()
                raise
            finally:
                self._calls.remove(scope)

    def _track(self, stream: AsyncStream[Any, Any]) -> None:
        self._streams.add(stream)

    def entries(self) -> AsyncEntries:
        """Like `Client.entries`."""
        return AsyncEntries(self)

    async def put(self, key: Text, value: Text, *, id: str | None = None) -> Result:
        """Like `Client.put`. It needs no thread of its own, so any number of puts can wait."""
        client, key, value = await self._connected(), raw(key), raw(value)
        if id is None:
            queue = client._queue()
            outcome = queue.add(key, value)
            loop = asyncio.get_running_loop()
            if not self._relay or self._relay.loop is not loop:
                self._relay = Relay(loop)
            self._relay.start_soon(queue)
            self._puts.add(outcome)
            try:
                await self._relay.end_of(outcome)
                if result := outcome.result():
                    return result
            finally:
                outcome.cancel()
                self._puts.remove(outcome)
        return await self._run(lambda: sealing.submit(client, encode_put(key, value), id))

    put_many = awaited(Client.put_many)
    delete = awaited(Client.delete)
    cas = awaited(Client.cas)
    transact = awaited(Client.transact)
    create_space = awaited(Client.create_space)
    change_space = awaited(Client.change_space)
    put_forgettable = awaited(Client.put_forgettable)
    forget = awaited(Client.forget)
    submit = awaited(Client.submit)
    sign = awaited(Client.sign)
    send = awaited(Client.send)

    get = awaited(Client.get)
    entry = awaited(Client.entry)
    get_forgettable = awaited(Client.get_forgettable)
    reveal = awaited(Client.reveal)
    page = awaited(Client.page)

    list = listed(Client.list)
    history = listed(Client.history)
    diff = listed(Client.diff)
    spaces = listed(Client.spaces)
    closings = listed(Client.closings)

    rules = awaited(Client.rules)
    set_rules = awaited(Client.set_rules)
    provenance = awaited(Client.provenance)
    dry_run = awaited(Client.dry_run)

    propose = awaited(Client.propose)
    accept = awaited(Client.accept)
    accept_update = awaited(Client.accept_update)
    reject = awaited(Client.reject)
    agreement = awaited(Client.agreement)
    agreements = listed(Client.agreements)

    announce_reading_key = awaited(Client.announce_reading_key)
    replace_reading_key = awaited(Client.replace_reading_key)
    confidential_space = awaited(Client.confidential_space)
    change_readers = awaited(Client.change_readers)
    trust_space = awaited(Client.trust_space)
    disclose = awaited(Client.disclose)

    def changes(
        self, start: int | str = 0, end: int | None = None, *, prefix: Text = ""
    ) -> "AsyncFeed":
        """Follows what has really changed under `prefix`, like `Client.changes`."""

        async def connect() -> Feed:
            return (await self._connected()).changes(start, end, prefix=prefix)

        feed = AsyncFeed(connect, str(start))
        self._streams.add(feed)
        return feed

    def events(
        self,
        start: int = 0,
        end: int | None = None,
        *,
        prefix: Text = "",
        signer: str | None = None,
        party: str | None = None,
    ) -> "AsyncEvents":
        """Follows the executed transactions from sequence `start` up to, but excluding, `end`."""

        async def connect() -> Events:
            client = await self._connected()
            return client.events(start, end, prefix=prefix, signer=signer, party=party)

        stream = AsyncEvents(connect, start)
        self._streams.add(stream)
        return stream


class AsyncListing(Generic[T]):
    """A `Listing` for `async for`, with the same `first`, `height`, `event` and `closed`."""

    def __init__(self, client: AsyncClient, listing: Listing[T]) -> None:
        self._client, self._listing = client, listing
        self.first, self.height, self.event = listing.first, listing.height, listing.event
        self.closed = listing.closed

    def __aiter__(self) -> AsyncIterator[T]:
        return (item async for page in self.pages() for item in page.items)

    async def pages(self) -> AsyncIterator[Page[T]]:
        """Yields the pages, each with its proof."""
        pages = self._listing.pages()
        page = next(pages)
        yield page
        while page.next is not None:
            page = await self._client._run(pages.__next__)
            yield page


class PendingListing(Generic[T]):
    """A query that has not been sent yet. Await it to get its `AsyncListing`, or iterate."""

    def __init__(self, start: Callable[[], Coroutine[Any, Any, AsyncListing[T]]]) -> None:
        self._start = start

    def __await__(self) -> Generator[Any, None, AsyncListing[T]]:
        return self._start().__await__()

    def __aiter__(self) -> AsyncIterator[T]:
        return (item async for page in self.pages() for item in page.items)

    async def pages(self) -> AsyncIterator[Page[T]]:
        """Yields the pages, each with its proof."""
        async for page in (await self).pages():
            yield page


class AsyncEvents(AsyncStream[Event, int]):
    """Like `Events`, but for `async for` and `async with`."""


class AsyncFeed(AsyncStream[Change, str]):
    """Like `Feed`, but for `async for` and `async with`."""
