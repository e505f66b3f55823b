"""Iterates over the pages of a query, and opens their confidential entries."""

from collections.abc import Iterator
from dataclasses import replace
from datetime import datetime
from typing import Generic, TypeVar

from .answers import Closing
from .closed import closing_of
from .errors import Refused, Unreachable
from .interface import ClientInterface
from .opening import Opener
from .proofs import Page
from .records import Query

T = TypeVar("T")


class Listing(Generic[T]):
    """The results of a query. Pages are fetched on demand, and all show the same state."""

    def __init__(self, client: ClientInterface, query: Query, skips_closed: bool = False) -> None:
        self._client, self._query, self._opener = client, query, Opener(client)
        self._skips_closed = skips_closed
        self.closed: list[Closing] = []
        """The closed prefixes that have been skipped so far. Their keys still exist."""
        stored = client.page(self._opener.stored_query(query))
        self.first: Page[T] = self._opener.page(stored, query)
        self.height = self.first.height
        self.event = self.first.event
        """The first event after this state. Follow from here to keep a copy up to date."""

    def __iter__(self) -> Iterator[T]:
        return (item for page in self.pages() for item in page.items)

    def pages(self) -> Iterator[Page[T]]:
        """Yields the pages, each with its proof."""
        page = self.first
        yield page
        while page.next is not None:
            query = replace(page.query, start=page.next, version=page.next_version)
            try:
                page = self._continue(query, page.height)
            except Refused as error:
                if not self._skips_closed:
                    raise
                closing, _ = closing_of(self._client, query, error)
                if closing.end is None:
                    raise
                if closing not in self.closed:
                    self.closed.append(closing)
                page = self._continue(replace(query, start=closing.end, version=None), page.height)
            yield self._opener.page(page, self._query)

    def _continue(self, query: Query, state: int) -> Page[T]:
        return continuation(self._client, query, self.first, state)


def continuation(client: ClientInterface, query: Query, first: Page[T], state: int) -> Page[T]:
    """Returns a later page of the results that began with `first`, from the state at `state`."""
    try:
        return client.page(query, state)
    except (Refused, Unreachable):
        # No member retains that state any more, so read it from a later state's history.
        is_ahead = isinstance(query.at, datetime) and query.at > first.time
        if query.name in ("list", "diff", "histories") and (query.at is None or is_ahead):
            query = replace(query, at=first.height)
        return client.page(query)
