"""Reads the answer to a query with a plain key page by page from one state, and opens its entries.

Hidden names have no order on the ledger, so a range of them is found by reading its whole space.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import Any

from .closed import closing_at
from .entry import Entry
from .entry_reader import EntryReader, without_value
from .errors import Refused
from .feed import Position
from .keyring import Place, not_reader
from .listing import continuation
from .proofs import Page
from .records import Query

TOTALS = b"_tables/total,"
"""No event shows that a total has changed, so a listing must not pass one off as a record."""


class EntryListing:
    """The entries under a prefix, or the versions of a key, as one state of the ledger has them."""

    def __init__(self, reader: EntryReader, asked: Query, place: Place) -> None:
        self._reader, self._asked, self._place = reader, asked, place
        self._stored = replace(asked, key=self._stored_key())
        self._is_closed = False
        try:
            self._first: Page[Any] = reader.client.page(self._stored)
        except Refused as error:
            closed = closing_at(reader.client, self._stored) if error.code == "closed" else None
            if not closed:
                raise
            self._first, self._is_closed = closed[1], True

        # No proof shows which transaction followed a past moment.
        sequence = 0 if asked.at is not None else self._first.event
        self.position = str(Position.parse(sequence, reader.client.genesis.chain))
        """From here, `follow` gives every change after this listing."""

    def _stored_key(self) -> bytes:
        """Returns the key or the prefix as the members may see it."""
        opener, view, key = self._reader.opener, self._place.view, self._asked.key
        if not view:
            return self._place.public
        if self._asked.name != "list":
            return opener.stored_key(view, key)
        if not view.space.hides_names:
            return key
        if not opener.reader and key != view.space.prefix:
            raise not_reader(view.space.prefix)
        return view.space.prefix

    def __iter__(self) -> Iterator[Entry]:
        if self._is_closed:
            yield replace(without_value(self._stored.key, "closed"), key=self._asked.key)
            return
        if self._place.is_unused:
            return

        client, page = self._reader.client, self._first
        yield from self._entries(page)

        start = page.next
        while start is not None:
            query = replace(self._stored, start=start)
            try:
                page = continuation(client, query, self._first, page.height)
            except Refused as error:
                closed = closing_at(client, query) if error.code == "closed" else None
                # Only a listing that is wider than the closed prefix can go on.
                if not closed or query.key.startswith(closed[0].prefix):
                    raise
                yield without_value(closed[0].prefix, "closed")
                start = closed[0].end
                continue

            yield from self._entries(page)
            start = page.next

    def _entries(self, page: Page[Any]) -> Iterator[Entry]:
        for item in page.items:
            if item.key.startswith(TOTALS) and not self._asked.key.startswith(TOTALS):
                continue
            entry = self._reader.open_version(item, page.height)
            if self._asked.name != "list":
                yield replace(entry, key=self._asked.key)
            elif entry.key.startswith(self._asked.key) or has_unknown_name(entry):
                yield entry


def has_unknown_name(entry: Entry) -> bool:
    """Returns whether an entry of a space that hides names may lie under any prefix."""
    return entry.key == entry.stored_key and entry.content in ("unreadable", "withheld")
