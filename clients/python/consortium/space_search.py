"""Finds the space that contains a key, without reading the whole list of spaces.

One member can create thousands of spaces. The client therefore reads short pages of the sorted
list, and skips every part that cannot have a prefix of the key.

Invariants:
- The number of requests for a key is bounded by its length, whatever the number of spaces.
- A request has at most the key's first segment, or one byte more than the key shares with some
  space's prefix. It therefore never contains a hidden name.
"""

import time
from typing import NamedTuple, TypeVar

from .agreement import Question, agreed
from .disclosure import PRIVATE
from .encoding import decode
from .errors import AccessError, Unreachable
from .interface import ClientInterface
from .member import Member
from .private_fields import MARK
from .proofs import Page
from .records import Query, Space

T = TypeVar("T")

PAGE_SPACES = 16
"""The size of a page. It is small because the proof of one space can have several KiB."""
LONG_PAGE_SPACES = 1000
"""The size of a page if the whole list is needed, which is the most that members allow."""
NARROW_PAGES_MAX = 16
"""For a narrow token, a member reads past all the spaces that the token may not see, so requests
name a prefix. After this many, it is cheaper to ask without one."""


class Found(NamedTuple):
    """What a writer needs to know about a space."""

    prefix: bytes
    mode: str
    forgettable: bool
    has_private_fields: bool

    @property
    def has_secrets(self) -> bool:
        """Whether a plain value could be a secret here, apart from confidential spaces."""
        return self.forgettable or self.has_private_fields


class Part(NamedTuple):
    """A part of the list that has been read."""

    prefix: bytes
    start: bytes
    until: bytes | None

    def has(self, start: bytes) -> bool:
        is_below = self.until is None or start < self.until
        return start.startswith(self.prefix) and self.start <= start and is_below


def resume(key: bytes, until: object) -> bytes | None:
    """Returns where the search for the space of `key` continues after a page that ends there."""
    if not isinstance(until, bytes) or until > key:
        return None
    return next(key[:length] for length in range(len(key) + 1) if key[:length] >= until)


def page_query(start: bytes) -> Query:
    return Query("spaces", b"", start, PAGE_SPACES)


def contents(page: Page[Space]) -> tuple[list[Found], bytes | None]:
    """Returns the spaces of a page, and the start of the next one."""
    spaces = [Found(it.prefix, it.mode, it.forgettable, MARK in it.writers) for it in page.items]
    return spaces, page.next if isinstance(page.next, bytes) else None


class Spaces:
    """The spaces that one call has read. With a narrow token, only those with secrets are found."""

    def __init__(self, client: ClientInterface, first: Page[Space] | None = None) -> None:
        self._client = client
        self._parts: list[Part] = []
        self._rules: dict[bytes, dict[str, str]] = {}
        self.is_scoped = client._is_scoped
        self.known: dict[bytes, Found] = {}
        if first:
            self._add(b"", b"", *contents(first))

    def covering(self, key: bytes) -> Found | None:
        """Returns the space that contains `key`."""
        if not self._parts and not self.is_scoped:
            try:
                self.read(b"")
            except AccessError as error:
                if error.code != "proof_withheld":
                    raise
                self.is_scoped = True
        start: bytes | None = key[: key.find(b"/") + 1 or None] if self._is_narrow() else key[:1]
        while start:
            if not self.part(start):
                self.read(start)
            if found := next((it for it in self.known.values() if key.startswith(it.prefix)), None):
                return found
            part = self.part(start)
            start = resume(key, part and part.until)
        return None

    def part(self, start: bytes) -> Part | None:
        for part in self._parts:
            if part.has(start):
                return part
        return None

    def has_confidential_space(self) -> bool:
        if not self.part(PRIVATE):
            self.read(PRIVATE)
        prefixes = [*self.known, *(part.until or b"" for part in self._parts)]
        return any(prefix.startswith(PRIVATE) for prefix in prefixes)

    def has_protected_space(self) -> bool:
        """Returns whether any space is confidential or forgettable, or has private fields."""
        first = self.part(b"")
        spaces = list(self.known.values())
        start = first.until if first else b""
        while not any(space.has_secrets or space.prefix.startswith(PRIVATE) for space in spaces):
            if start is None:
                return False
            page = self._client.page(Query("spaces", b"", start, LONG_PAGE_SPACES))
            spaces, start = contents(page)
        return True

    def read(self, start: bytes) -> None:
        """Reads the page that begins at `start`."""
        prefix = start if self._is_narrow() else b""
        if self.is_scoped:
            spaces, until = self.agreed(page_with_secrets(prefix, start))
        else:
            spaces, until = contents(self._client.page(page_query(start)))
        self._add(prefix, start, spaces, until)

    def _add(self, prefix: bytes, start: bytes, spaces: list[Found], until: bytes | None) -> None:
        self.known |= {it.prefix: it for it in spaces}
        self._parts.append(Part(prefix, start, until))

    def rules(self, prefix: bytes) -> dict[str, str]:
        """Returns the current rules of the space at `prefix`, as expressions by their messages."""
        if prefix not in self._rules:
            self._rules[prefix] = self._read_rules(prefix)
        return self._rules[prefix]

    def _read_rules(self, prefix: bytes) -> dict[str, str]:
        if not self.is_scoped:
            rule_set = self._client.page(Query("rules", prefix)).items[0].rule_set
            return dict(rule_set.rules) if rule_set else {}

        def ask(member: Member, seconds: float) -> tuple[dict[str, str], int]:
            told = member.ask(f"/v1/rules?encoding=hex&prefix={prefix.hex()}", seconds)
            rules = told["rules"]["rules"] if told["rules"] else ()
            return {rule["message"]: rule["expression"] for rule in rules}, told["height"]

        return self.agreed(ask)

    def agreed(self, question: Question[T]) -> T:
        members = self._client._members
        needed = members.convincing(self._client.genesis.seats)
        return agreed(members, needed, self._client._seen, question)[0]

    def _is_narrow(self) -> bool:
        return self.is_scoped and len(self._parts) < NARROW_PAGES_MAX


def page_with_secrets(prefix: bytes, start: bytes) -> Question[tuple[list[Found], bytes | None]]:
    """Asks for a page of the spaces with secrets that overlap `prefix`, and the start of the next.

    Other spaces are left out, because members list different ones for tokens of different scopes.
    """

    def ask(member: Member, seconds: float) -> tuple[tuple[list[Found], bytes | None], int]:
        path = f"/v1/spaces?encoding=hex&limit=1000&prefix={prefix.hex()}&from="
        deadline = time.monotonic() + seconds
        spaces: list[Found] = []
        page = first = member.ask(path + start.hex(), seconds)
        while True:
            for space in page["spaces"]:
                written = decode(space["prefix"], space["encoding"])
                is_marked = MARK in space["writers"]
                found = Found(written, space["mode"], space["forgettable"], is_marked)
                if not found.has_secrets:
                    continue
                if len(spaces) == PAGE_SPACES:
                    return (spaces, found.prefix), first["height"]
                spaces.append(found)
            if page["next"] is None:
                return (spaces, None), first["height"]
            if time.monotonic() > deadline:
                raise Unreachable("the list of spaces is too long or too slow")
            page = member.ask(path + decode(page["next"], page["next_encoding"]).hex(), seconds)

    return ask
