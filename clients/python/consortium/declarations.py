"""Refuses a value that the rulebook does not declare (docs/reference/records.md).

A client keeps the declarations for a second. That cannot publish a secret, because they list only
what was public a moment ago, and members repeat the check with their own.
"""

import json
import re
import time
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple

from . import private_fields
from .disclosure import PRIVATE
from .encoding import Reader
from .errors import Refused
from .invisible import printable, quoted
from .proofs import Page
from .records import Query

DECLARATIONS = b"_tables/rulebook,terms"
RULEBOOK_PARTIES = b"_tables/rulebook,agreed"
"""A short entry that exists if a rulebook of any edition is in effect."""
AGE_SECONDS_MAX = 1
SHARED_TABLES = re.compile(rb"(_private/[^/]+/)?_tables/")
DOCUMENTS = re.compile(rb"[^/]*/_documents/")
"""The spaces that hold the encrypted pieces of documents, and so have no fields."""

Fields = dict[str, "Fields"]
"""The fields of an object, each with those inside it. A simple value has none."""
ReadPage = Callable[[Query], Page[Any] | None]


class Reservation(NamedTuple):
    """The new prefixes of an open first rulebook."""

    proposer: str
    deadline_us: int
    prefixes: tuple[bytes, ...]


@dataclass
class Declarations:
    """What the ledger allows a writer to send."""

    asked_at: float
    answered_at: float = 0.0
    in_effect: dict[bytes, Fields] | None = None
    """The public fields of each space by its prefix, if a rulebook declares them."""
    reservations: list[Reservation] = field(default_factory=list)
    has_edition_1: bool = False
    """Whether a rulebook is in effect that declares nothing."""
    lacks_rulebook: bool = False
    """Whether it is proved that no rulebook is in effect."""

    def is_recent(self) -> bool:
        return time.monotonic() - self.answered_at < AGE_SECONDS_MAX

    def fields_of(self, key: bytes) -> Fields | None:
        """Returns the public fields of the space of `key`, or None if that is not declared."""
        for prefix, fields in (self.in_effect or {}).items():
            if key.startswith(prefix):
                return fields
        return None

    def refusal(self, key: bytes, value: bytes, *, has_space: bool) -> Refused | None:
        """Returns why the plain `value` must not be written to `key` or compared with it."""
        if self.in_effect is None:
            # A proposal must not block a space that has been created since.
            return None if has_space else self._reserved(key)

        if private_fields.is_part(key) or (has_space and SHARED_TABLES.match(key)):
            return None
        fields = self.fields_of(key)
        if fields is None or not has_space:
            advice = "correct the key, or add its space to the rulebook"
            return undeclared(key, "it lies in no space of the rulebook in effect", advice)
        if key.startswith(PRIVATE) or (fields and admits(fields, value)):
            return None

        if not fields:
            # Such a space would publish a private record that gets this key by mistake.
            declared = self.in_effect.values()
            has_private_fields = any(private_fields.PARTS_FIELD in other for other in declared)
            if DOCUMENTS.match(key) or not has_private_fields:
                return None
            why = "its space declares no fields, although the rulebook has private ones"
            return undeclared(key, why, "correct the key, or declare the fields of its space")

        advice = f"correct the key, or use only the fields {printable(', '.join(fields))}"
        if private_fields.PARTS_FIELD in fields:
            advice += f"; {private_fields.ADVICE}"
        why = "its value is not a JSON object with only the public fields of its space"
        return undeclared(key, why, advice)

    def _reserved(self, key: bytes) -> Refused | None:
        now_us = time.time_ns() // 1000
        for proposer, deadline_us, prefixes in self.reservations:
            if now_us < deadline_us and key.startswith(prefixes):
                why = f"its space is in a rulebook that {proposer} has proposed"
                return undeclared(key, why, "wait for the last approval")
        return None

    def add(self, key: bytes, value: bytes) -> None:
        """Takes note of an entry under `DECLARATIONS`."""
        reader = Reader(value)
        deadline_us = reader.u(64)
        spaces = {}
        for _ in range(reader.u(8)):
            prefix = reader.part()
            spaces[prefix] = read_fields(reader)
        # The definitions of totals can follow, which only members need.

        if key == DECLARATIONS:
            self.in_effect = spaces
        else:
            proposer = printable(key[len(DECLARATIONS) + 1 :])
            self.reservations.append(Reservation(proposer, deadline_us, tuple(spaces)))


def read_fields(reader: Reader) -> Fields:
    return {reader.part(8).decode(): read_fields(reader) for _ in range(reader.u(8))}


def admits(fields: Fields, value: bytes) -> bool:
    """Returns whether `value` is a JSON object that has only declared fields at every level."""
    if not private_fields.has_only(value, list(fields)):
        return False
    record = json.loads(value, parse_int=str)
    record.pop(private_fields.PARTS_FIELD, None)
    return fits(fields, record)


def fits(fields: Fields, value: object) -> bool:
    """Checks the `value` of a field that has these `fields` inside it."""
    if not fields or value is None:
        return not isinstance(value, dict | list)

    for line in value if isinstance(value, list) else [value]:
        if not isinstance(line, dict):
            return False
        if not all(name in fields and fits(fields[name], line[name]) for name in line):
            return False
    return True


def read_declarations(read_page: ReadPage, *, may_have_edition_1: bool) -> Declarations:
    """Returns what the rulebook allows. If the token may not read that, only members can check."""
    found = list_declarations(read_page)
    if not (found.lacks_rulebook and may_have_edition_1):
        return found

    parties = read_page(Query("record", RULEBOOK_PARTIES))
    if parties and parties.items:
        # The first rulebook may have taken effect between the two reads.
        found = list_declarations(read_page)
        found.has_edition_1 = found.lacks_rulebook
        found.lacks_rulebook = False
    return found


def list_declarations(read_page: ReadPage) -> Declarations:
    found = Declarations(time.monotonic())
    query = Query("list", DECLARATIONS)
    while page := read_page(query):
        for entry in page.items:
            found.add(entry.key, entry.value)
        if page.next is None or found.in_effect is not None:
            found.lacks_rulebook = found.in_effect is None
            break
        query = replace(query, start=page.next)

    found.answered_at = time.monotonic()
    return found


def undeclared(key: bytes, why: str, advice: str) -> Refused:
    what = f"the key {quoted(key)} was refused because {why}, so nothing was sent"
    return Refused(422, "undeclared", f"{what}: {advice}")
