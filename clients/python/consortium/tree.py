"""Reads rows from the part of the ordered Merkle tree that a proof contains.

A proof has either whole pages, or one nested node in which rows and values can be withheld. A read
that reaches something withheld raises `Missing`, so it never takes that for an absence. See
docs/reference/records-queries.md for both forms.
"""

from abc import ABC, abstractmethod
from bisect import bisect_right
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import lru_cache

from .crypto import digest
from .encoding import Reader, part
from .errors import ProofError, need

LEAF, INNER = 5, 6
"""The first bytes of the pages that are hashed whole."""
LEAF_TAG, INNER_TAG, ROW_TAG, BODY_TAG, VALUE_TAG, BOUNDS_TAG = range(0x10, 0x16)
WITHHELD_NODE, WHOLE_PAGE, LEAF_NODE, INNER_NODE, INNER_NODE_WITH_BOUNDS = range(5)
WITHHELD_ROW, KEY_ONLY, WITHOUT_VALUE, WHOLE_ROW = range(4)
DEPTH_MAX = 32
NAME_OFFSETS = {b"e": 73, b"h": 56}
"""The offset of the signer's name in the body of the rows that contain a version."""


class Missing(ProofError):
    """The query needs a part of the tree that the proof does not contain."""


@dataclass(slots=True)
class Row:
    """What a proof shows of a row. In a page that is hashed whole, all of the body is metadata."""

    key: bytes
    shown_metadata: bytes | None = None
    shown_value: bytes | None = None
    is_taken: bool = False
    """Whether the query has asked for the value."""

    def metadata(self) -> bytes:
        if self.shown_metadata is None:
            raise Missing("the proof lacks a row that is needed")
        return self.shown_metadata

    def value(self) -> bytes:
        if self.shown_value is None:
            raise Missing("the proof lacks a value that is needed")
        self.is_taken = True
        return self.shown_value

    def body(self) -> bytes:
        return self.metadata() + self.value()

    def is_neighbour(self) -> bool:
        """Returns whether a whole page shows a value in this row that was not asked for."""
        if self.is_taken or not self.shown_metadata or self.shown_value is None:
            return False
        # A version's value follows the length of the name, the name and a flag.
        offset = NAME_OFFSETS.get(self.key[:1])
        value_start = 0 if offset is None else offset + self.shown_metadata[offset] + 2
        return len(self.shown_metadata) > value_start


class Tree(ABC):
    """The rows of a proof. They can be trusted once the caller has verified `root`."""

    root: bytes

    @abstractmethod
    def row(self, key: bytes) -> Row | None:
        """Returns the row with this key, or None if it is proved absent."""

    @abstractmethod
    def scan(self, start: bytes) -> Iterator[Row]:
        """Yields every row from the key `start` on."""

    @abstractmethod
    def end(self) -> Iterable[Row]:
        """Rejects a proof that contains more than its query has read, and returns all its rows."""

    def get(self, key: bytes) -> bytes | None:
        """Returns the whole body of a row."""
        row = self.row(key)
        return row.body() if row else None


# Consecutive reads mostly pass through the same pages, and so do the responses of two members.
@lru_cache(maxsize=32)
def read_page(page: bytes) -> tuple[int, list[tuple[bytes, bytes]]]:
    """Returns the kind of a page that is hashed whole, and the key and body of each row."""
    r, rows = Reader(page), []
    kind = r.u(8)
    need(kind in (LEAF, INNER), "a page of the proof is of an unknown kind")
    while r.left:
        rows.append((r.part(16), r.part()))
    return kind, rows


class WholePages(Tree):
    """The pages of a proof of version 2."""

    def __init__(self, root: bytes, r: Reader) -> None:
        pages = []
        while r.left:
            pages.append(r.part())
        self.root, self.pages = root, {digest("map", page): page for page in pages}
        need(list(self.pages) == sorted(self.pages), "the pages of the proof are out of order")
        need(len(self.pages) == len(pages), "the proof contains a page twice")
        self.opened: dict[bytes, tuple[int, list[Row]]] = {}

    def leaves(self, name: bytes, start: bytes) -> Iterator[list[Row]]:
        """Yields the rows of each leaf below a page, from the leaf that may contain `start`."""
        if name not in self.pages:
            raise Missing("the proof lacks a page that is needed")
        if name not in self.opened:
            kind, pairs = read_page(self.pages[name])
            self.opened[name] = kind, [Row(key, body, b"") for key, body in pairs]
        kind, rows = self.opened[name]
        if kind == LEAF:
            yield rows
            return
        for child in rows[sum(row.key <= start for row in rows[1:]) :]:
            yield from self.leaves(child.body(), start)

    def row(self, key: bytes) -> Row | None:
        rows = next(self.leaves(self.root, key), [])
        return next((row for row in rows if row.key == key), None)

    def scan(self, start: bytes) -> Iterator[Row]:
        return (row for rows in self.leaves(self.root, start) for row in rows if row.key >= start)

    def end(self) -> Iterable[Row]:
        need(len(self.opened) == len(self.pages), "the proof contains a page that is not needed")
        return (row for kind, rows in self.opened.values() if kind == LEAF for row in rows)


def tagged(tag: int, *parts: bytes) -> bytes:
    return digest("map", bytes([tag]) + b"".join(parts))


class NestedNodes(Tree):
    """The nodes of a proof of version 3, as a list in key order."""

    def __init__(self, r: Reader) -> None:
        self.items: list[Row | bytes | None] = []
        """The rows, the lower bounds of subtrees, and None for whatever is withheld."""
        self.keys: list[bytes] = []
        """The keys of the rows and bounds, which ascend if the root is genuine."""
        self.places: list[int] = []
        """The index in `items` of each of those keys."""
        self.root = self._read_node(r, 1)
        r.end()

    def row(self, key: bytes) -> Row | None:
        for item in self._items_from(key):
            if isinstance(item, Row) and item.key == key:
                return item
            if (item.key if isinstance(item, Row) else item) > key:
                break
        return None

    def scan(self, start: bytes) -> Iterator[Row]:
        for item in self._items_from(start):
            if isinstance(item, Row) and item.key >= start:
                yield item

    def end(self) -> Iterable[Row]:
        rows = [item for item in self.items if isinstance(item, Row)]
        is_exact = all(row.is_taken or not row.shown_value for row in rows)
        need(is_exact, "the proof contains a value that is not needed")
        return rows

    def _items_from(self, key: bytes) -> Iterator[Row | bytes]:
        """Starts at the last item that is not above `key`, so no earlier gap can hide the key."""
        count = bisect_right(self.keys, key)
        for place in range(self.places[count - 1] if count else 0, len(self.items)):
            item = self.items[place]
            if item is None:
                raise Missing("the proof lacks a row that is needed")
            yield item

    def _add(self, item: Row | bytes) -> None:
        self.keys.append(item.key if isinstance(item, Row) else item)
        self.places.append(len(self.items))
        self.items.append(item)

    def _read_node(self, r: Reader, depth: int) -> bytes:
        """Adds the items of a node, and returns its digest."""
        need(depth <= DEPTH_MAX, "the tree of the proof is too deep")
        kind = r.u(8)
        if kind == WITHHELD_NODE:
            self.items.append(None)
            return r.take(32)
        if kind == WHOLE_PAGE:
            return self._read_whole_page(r, depth)
        if kind == LEAF_NODE:
            return tagged(LEAF_TAG, *[self._read_row(r) for _ in range(r.u(16))])

        need(kind in (INNER_NODE, INNER_NODE_WITH_BOUNDS), "a node is of an unknown kind")
        count = r.u(8)
        if kind == INNER_NODE:
            bounds_digest = r.take(32)
            children = [self._read_node(r, depth + 1) for _ in range(count)]
        else:
            bounds = [r.part(16) for _ in range(count)]
            bounds_digest = tagged(BOUNDS_TAG, *[part(low, 16) for low in bounds])
            children = self._read_children(r, depth, bounds)
        return tagged(INNER_TAG, bounds_digest, *children)

    def _read_children(self, r: Reader, depth: int, bounds: list[bytes]) -> list[bytes]:
        digests: list[bytes] = []
        for low in bounds:
            if digests:
                self._add(low)
            digests.append(self._read_node(r, depth + 1))
        return digests

    def _read_whole_page(self, r: Reader, depth: int) -> bytes:
        page = r.part()
        kind, rows = read_page(page)
        if kind == LEAF:
            for key, body in rows:
                self._add(Row(key, body, b""))
        else:
            children = self._read_children(r, depth, [low for low, _ in rows])
            need(children == [child for _, child in rows], "a node is not the child of its page")
        return digest("map", page)

    def _read_row(self, r: Reader) -> bytes:
        kind = r.u(8)
        if kind == WITHHELD_ROW:
            self.items.append(None)
            return r.take(32)

        need(kind <= WHOLE_ROW, "a row of the proof is of an unknown kind")
        row = Row(r.part(16))
        self._add(row)
        if kind == KEY_ONLY:
            return tagged(ROW_TAG, row.key, r.take(32))

        row.shown_metadata = r.part(16)
        if kind == WITHOUT_VALUE:
            value_digest = r.take(32)
        else:
            row.shown_value = r.part()
            value_digest = tagged(VALUE_TAG, row.shown_value)
        return tagged(ROW_TAG, row.key, tagged(BODY_TAG, row.shown_metadata, value_digest))
