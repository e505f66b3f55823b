"""Iterates over the pages of a query, and opens their confidential entries."""

from collections.abc import Iterator
from dataclasses import replace
from datetime import datetime
from typing import Generic, TypeVar

from .errors import Refused, Unreachable
from .interface import ClientInterface
from .opening import Opener
from .proofs import Page
from .records import Query

T = TypeVar("T")


class Listing(Generic[T]):
    """The results of a query. Pages are fetched on demand, and all show the same state."""

    def __init__(self, client: ClientInterface, query: Query) -> None:
        self._client, self._query, self._opener = client, query, Opener(client)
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
            query = replace(page.query, start=page.next)
            try:
                page = self._client.page(query, page.height)
            except (Refused, Unreachable):
                # No member retains that state any more, so read it from a later state's history.
                is_ahead = isinstance(query.at, datetime) and query.at > self.first.time
                if query.name in ("list", "diff") and (query.at is None or is_ahead):
                    query = replace(query, at=self.height)
                page = self._client.page(query)
            yield self._opener.page(page, self._query)
