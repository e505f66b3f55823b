"""Decodes queries of the application `records`, and replays them on the pages of a proof.

The proof of a query contains no results. It contains the parts of the Merkle tree that the member
read, and the client runs the same query on them, so a member cannot omit a row between two others.
proofs.py verifies the root of the tree. See docs/reference/records-queries.md for the formats.
"""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from typing import Any, NamedTuple, Self

from .crypto import digest
from .disclosure import KEY_BYTES_MAX
from .encoding import EPOCH, Reader, part, time_of, u
from .errors import ProofError, need
from .tree import Missing, Row, Tree

Moment = int | datetime
"""A block height or a timezone-aware time. It selects the state after all blocks up to then."""

NAMES = ("record", "list", "history", "diff", "spaces")
FORMAT_3_NAMES = ("rules", "confidential", "reading-keys", "agreement", "agreements", "provenance")
"""The queries that answers.py replays."""
HISTORIES_TAG = 0x2E
SIGNATURES_TAG = 0x2F
AGREEMENT_TERMS_TAG = 0x34
CLOSING_NAMES = {0x2B: "closings", 0x2C: "erasures", 0x2D: "closing-requests"}
"""The queries about closings by their tags. Their fields are those of `spaces`."""
MODES = ("change", "grow", "once")
NAME_BYTES_MAX = 64
HEAD_BYTES = 17
"""The size of the fields that precede the version in an `e` row."""


@dataclass(frozen=True)
class Entry:
    """One version of a key. If `state` is `not_kept`, it has dropped out of the history."""

    key: bytes
    state: str
    """`present`, `deleted`, `forgotten`, `not_kept` or `unreadable`."""
    value: bytes | None = None
    version: int | None = None
    height: int | None = None
    time: datetime | None = None
    client: str | None = None
    """The public key that signed this version, in hex."""
    signer: str | None = None
    """The name of that key at the time, for example `alice` or `alice/billing`.

    If an agreement wrote this version, these are all its signers, separated by commas.
    """


@dataclass(frozen=True)
class Difference:
    """A key's versions at two moments. Each is None if the key had not been written by then."""

    key: bytes
    before: Entry | None
    after: Entry | None


@dataclass(frozen=True)
class Space:
    """The rules for all keys that start with a prefix. A retention limit of 0 means no limit."""

    prefix: bytes
    owner: str
    writers: tuple[str, ...]
    mode: str
    keep_versions: int
    keep_seconds: int
    forgettable: bool


Next = bytes | int | None


@dataclass(frozen=True)
class Query:
    """A request for one page of results from one state."""

    name: str
    """One of `NAMES` or `FORMAT_3_NAMES`, or one of the later queries with a tag above."""
    key: bytes
    """The key, the prefix, the agreement's id, the member's name, or the joined signing keys."""
    start: Next = None
    """The lowest key or the highest version of the page, or None for the first page."""
    limit: int = 100
    at: Moment | None = None
    """The moment to read, or None for the present. For a diff, this is the later moment."""
    since: Moment | None = None
    reader: bytes | None = field(default=None, repr=False)
    """For `confidential`, the signing key whose grants are wanted."""
    version: int | None = field(default=None, repr=False, kw_only=True)
    """For `histories`, the version at which the key `start` begins, or None for its newest."""

    def signing_keys(self) -> list[bytes]:
        """Returns the signing keys of a `reading-keys` query, or the subjects of `signatures`."""
        return [self.key[at : at + 32] for at in range(0, len(self.key), 32)]

    def first_key(self) -> bytes | None:
        """Returns the first key whose entry the query reads. It fails if that key is closed."""
        if self.name in ("list", "diff", "histories") and isinstance(self.start, bytes):
            return max(self.key, self.start)
        reads_entries = self.name in (
            "record",
            "history",
            "provenance",
            "list",
            "diff",
            "histories",
        )
        return self.key if reads_entries else None

    @classmethod
    def _read_format_3(cls, name: str, r: Reader) -> Self:
        if name == "rules":
            query = cls(name, r.part(), at=read_moment(r))
        elif name == "confidential":
            key, reader = r.part(), r.take(32) if r.flag() else None
            query = cls(name, key, r.u(32), r.u(16), reader=reader)
        elif name in ("reading-keys", "signatures"):
            query = cls(name, r.take(32 * r.u(8)))
        elif name == "agreements":
            query = cls(name, r.part(), r.part() or None, r.u(16))
        elif name == "provenance":
            query = cls(name, r.part(), r.u(64) if r.flag() else None)
        else:
            query = cls(name, r.take(32))
        r.end()
        return query._checked()

    def _checked(self) -> Self:
        """Returns this query if its fields are within the limits that the ledger applies."""
        least = 0 if self.name in ("list", "diff", "spaces", "histories") else 1
        most = NAME_BYTES_MAX if self.name == "agreements" else KEY_BYTES_MAX
        start = self.start if isinstance(self.start, bytes) else b""
        fits = least <= len(self.key) <= most and len(start) <= KEY_BYTES_MAX + 1
        need(fits and 1 <= self.limit <= 1000, "the query is invalid")
        if self.name == "agreements":
            is_text = self.key.decode(errors="ignore").encode() == self.key
            need(is_text and b"/" not in self.key, "the query is invalid")
        return self

    @classmethod
    def from_bytes(cls, data: bytes) -> Self:
        r = Reader(data)
        kind = r.u(8) - 0x20
        if data[0] == SIGNATURES_TAG:
            return cls._read_format_3("signatures", r)
        if data[0] == AGREEMENT_TERMS_TAG:
            return cls._read_format_3("agreement-terms", r)
        if data[0] == HISTORIES_TAG:
            query = cls("histories", r.part(), r.part() or None, r.u(16))
            query = replace(query, version=r.u(64) if r.flag() else None, at=read_moment(r))
            r.end()
            return query._checked()
        if data[0] in CLOSING_NAMES:
            spaces = u(8, 0x20 + NAMES.index("spaces"))
            return replace(cls.from_bytes(spaces + data[1:]), name=CLOSING_NAMES[data[0]])
        if 0 <= kind - len(NAMES) < len(FORMAT_3_NAMES):
            return cls._read_format_3(FORMAT_3_NAMES[kind - len(NAMES)], r)
        need(0 <= kind < len(NAMES), "the query is of an unknown kind")
        name, key = NAMES[kind], r.part()
        start: Next = None
        if name == "history":
            start = r.u(64) if r.flag() else None
        elif name != "record":
            start = r.part() or None
        limit = cls.limit if name == "record" else r.u(16)
        since = read_moment(r) if name == "diff" else None
        at = None if name in ("history", "spaces") else read_moment(r)
        r.end()
        need((since is not None) == (name == "diff"), "the query is invalid")
        return cls(name, key, start, limit, at, since)._checked()

    def height(self) -> int | None:
        """Returns the greatest block height that the query refers to, if any."""
        return max((it for it in (self.at, self.since) if isinstance(it, int)), default=None)


def signers_in(signer: str | None) -> tuple[str, ...]:
    """Returns the names in a version's signer, without the people for whom they have signed."""
    names = signer.split(",") if signer else ()
    return tuple("/".join(name.split("/")[:2]) for name in names)


def microseconds(time: datetime) -> int:
    if time.tzinfo is None or time < EPOCH:
        raise ValueError(
            f"{time}: a time needs a zone, such as tzinfo=UTC, and cannot precede 1970"
        )
    return (time - EPOCH) // timedelta(microseconds=1)


def check_moment(moment: object) -> None:
    """Raises `TypeError` unless `moment` is a `Moment`, or None for the present."""
    if not isinstance(moment, int | datetime | None):
        raise TypeError(
            "a moment must be an int (a block height) or a datetime with a time zone, "
            f"not {type(moment).__name__}"
        )


def read_moment(r: Reader) -> Moment | None:
    kind = r.u(8)
    need(kind <= 2, "the query has a moment of an unknown kind")
    return None if kind == 0 else r.u(64) if kind == 1 else time_of(r.u(64))


def stand_in(key: bytes, salt: bytes, value: bytes) -> bytes:
    """Returns the salted digest that the ledger stores in place of a forgettable value."""
    return b"forgettable:" + digest("map", b"\x08" + part(key) + salt + value).hex().encode()


class Version(NamedTuple):
    """A version as its row's metadata shows it, so the value in `entry` may be cut short."""

    number: int
    height: int
    time_us: int
    entry: Entry
    row: Row | None
    """None if the version is not retained."""

    def whole(self) -> Entry:
        """Returns the entry with all of its value. Only a version in the result may ask for it."""
        if self.row is None or self.entry.value is None:
            return self.entry
        rest = self.row.value()
        return replace(self.entry, value=self.entry.value + rest) if rest else self.entry


class Head(NamedTuple):
    """A key's newest version, and the numbers of its oldest retained and last forgotten ones."""

    oldest: int
    forgotten: int
    newest: Version


def read_version(key: bytes, row: Row | None, forgotten: int, offset: int = 0) -> Version:
    if row is None:
        raise ProofError("the proof lacks a version")
    r = Reader(row.metadata()[offset:])
    number, height, time_us, client, name = r.u(64), r.u(64), r.u(64), r.take(32), r.part(8)
    value = r.take(r.left) if r.flag() else None
    state = "deleted" if value is None else "forgotten" if number <= forgotten else "present"
    who = client.hex(), name.decode() or None
    entry = Entry(key, state, value, number, height, time_of(time_us), *who)
    return Version(number, height, time_us, entry, row)


def read_head(key: bytes, row: Row) -> Head:
    r = Reader(row.metadata())
    oldest, forgotten, _ = r.u(64), r.u(64), r.flag()
    return Head(oldest, forgotten, read_version(key, row, forgotten, HEAD_BYTES))


def read_space(prefix: bytes, body: bytes) -> Space:
    r = Reader(body)
    owner, writers = r.part().decode(), tuple(r.part().decode() for _ in range(r.u(8)))
    return Space(prefix, owner, writers, MODES[r.u(8)], r.u(32), r.u(32), r.flag())


def earlier(key: bytes, number: int) -> bytes:
    """Returns the row key of a replaced version. The number is inverted to sort newest first."""
    return b"h" + len(key).to_bytes(2, "big") + key + (~number % 2**64).to_bytes(8, "big")


def may_differ(before: Version | None, after: Version | None) -> bool:
    """Returns whether `diff` reports a key. Versions that are not retained may have differed."""
    return before != after or (before is not None and before.row is None)


class Reads:
    """Runs one query on a partial tree."""

    def __init__(self, tree: Tree, query: Query) -> None:
        self.tree, self.query = tree, query
        self.items: list[Any] = []
        # The keys that `unless_unborn` leaves out count towards the limit, as they do at members.
        self.omitted = 0
        self.next_version: int | None = None
        # Versions before this time come from a predecessor ledger, so they precede every height.
        row = None if query.height() is None else tree.get(b"m")
        self.succeeded_us = Reader(row).u(64) if row else 0

    def answer(self) -> Next:
        """Fills `items`, and returns the start of the next page."""
        name, key = self.query.name, self.query.key
        if name in ("list", "diff"):
            return self.each_row(b"e", self.listed if name == "list" else self.difference)
        if name == "spaces":
            return self.overlapping(b"s", read_space)
        if name == "histories":
            return self.histories()
        row = self.tree.row(b"e" + key)
        if row is None:
            return None
        head = read_head(key, row)
        if name == "history":
            return self.history(head, self.query.start, self.query.limit)
        if version := self.unless_unborn(self.version(head, self.query.at), head):
            self.items.append(version.whole())
        return None

    def overlapping(self, kind: bytes, item: Callable[[bytes, bytes], object]) -> Next:
        """Reads the rows whose prefixes overlap the query's. They never overlap each other."""
        key = self.query.key
        for prefix in (key[:length] for length in range(1, len(key))):
            if body := self.tree.get(kind + prefix):
                self.items.append(item(prefix, body))
                return None
        return self.each_row(kind, lambda prefix, row: item(prefix, row.body()))

    def each_row(
        self, kind: bytes, item: Callable[[bytes, Row], object], prefix: bytes | None = None
    ) -> Next:
        start = self.query.start if isinstance(self.query.start, bytes) else b""
        prefix = kind + (prefix or self.query.key)
        lowest = max(kind + start, prefix)
        resume: bytes | None = None
        try:
            for row in self.tree.scan(lowest):
                if not row.key.startswith(prefix):
                    break
                key = row.key[1:]
                if len(self.items) + self.omitted >= self.query.limit:
                    return key
                if kind == b"e" and resume is None and row.key > lowest:
                    resume = key
                if found := item(key, row):
                    self.items.append(found)
                resume = key + b"\0"
        except Missing:
            # A member ends a page early at the size limit or at a closed key, but it must advance.
            if resume is None:
                raise
            return resume
        return None

    def listed(self, key: bytes, row: Row) -> Entry | None:
        head = read_head(key, row)
        version = self.version(head, self.query.at)
        if not version or version.entry.state == "deleted":
            return None
        version = self.unless_unborn(version, head)
        self.omitted += version is None
        return version.whole() if version else None

    def difference(self, key: bytes, row: Row) -> Difference | None:
        head = read_head(key, row)
        before, after = self.version(head, self.query.since), self.version(head, self.query.at)
        if not may_differ(before, after):
            return None
        before, after = self.unless_unborn(before, head), self.unless_unborn(after, head)
        if not may_differ(before, after):
            self.omitted += 1
            return None
        return Difference(key, before.whole() if before else None, after.whole() if after else None)

    def unless_unborn(self, version: Version | None, head: Head) -> Version | None:
        """Removes a `not_kept` entry if the key began above version 1 and has lost no version."""
        if not version or version.row or head.forgotten != head.oldest - 1:
            return version
        key, first = version.entry.key, head.newest
        if head.oldest < first.number:
            first = read_version(key, self.tree.row(earlier(key, head.oldest)), head.forgotten)
        value = first.entry.value
        return version if value is None or value.startswith(b"forgettable:") else None

    def histories(self) -> Next:
        """Reads the versions of each key in turn. A page can end in the middle of a key."""
        unfinished = None

        def versions(key: bytes, row: Row) -> None:
            nonlocal unfinished
            head = read_head(key, row)
            # A closing stores a deletion at height 0 under its prefix, which nobody has written.
            if head.newest.entry.state == "deleted" and head.newest.height == 0:
                return
            newest = self.version(head, self.query.at)
            if newest is None:
                return

            start = newest.number
            if key == self.query.start and self.query.version is not None:
                start = min(start, self.query.version)
            before = len(self.items)
            self.next_version = self.history(head, start, self.query.limit - before - self.omitted)
            if self.next_version is not None:
                unfinished = key
                raise Missing("the page ends within this key")

            # A `not_kept` entry counts towards the limit only if its key shows no version.
            if head.oldest > 1:
                self.omitted -= len(self.items) > before
                self.items.append(Entry(key, "not_kept"))
            elif len(self.items) == before:
                self.omitted += 1

        try:
            start = self.each_row(b"e", versions)
        except Missing:
            if unfinished is None:
                raise
            return unfinished
        return unfinished or start

    def history(self, head: Head, start: Next, limit: int) -> int | None:
        key, newest = head.newest.entry.key, head.newest.number
        due = min(start, newest) if isinstance(start, int) else newest
        lowest = max(head.oldest, due - limit + 1)
        if due == newest:
            self.items.append(head.newest.whole())
            due -= 1
        if due >= lowest:
            with suppress(Missing):
                for row in self.tree.scan(earlier(key, due)):
                    need(row.key == earlier(key, due), "the proof lacks a version")
                    self.items.append(read_version(key, row, head.forgotten).whole())
                    due -= 1
                    if due < lowest:
                        break
            need(self.items, "the proof lacks a page that is needed")
        return due if due >= head.oldest else None

    def includes(self, moment: Moment | None, height: int, time_us: int) -> bool:
        """Returns whether the state at `moment` includes the block with this height and time."""
        if isinstance(moment, datetime):
            return time_us <= microseconds(moment)
        return moment is None or height <= moment or time_us < self.succeeded_us

    def version(self, head: Head, moment: Moment | None) -> Version | None:
        """Returns the newest version at `moment`, or None if the key had none yet."""

        def was_there(version: Version) -> bool:
            return self.includes(moment, version.height, version.time_us)

        if was_there(head.newest):
            return head.newest
        key, found = head.newest.entry.key, None
        low, high = head.oldest, head.newest.number
        while low < high:
            middle = (low + high) // 2
            version = read_version(key, self.tree.row(earlier(key, middle)), head.forgotten)
            if was_there(version):
                low, found = middle + 1, version
            else:
                high = middle
        if found is None and head.oldest > 1:
            return Version(0, 0, 0, Entry(key, "not_kept"), None)
        return found
