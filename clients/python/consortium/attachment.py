"""Verifies the content that a proof file carries for a digest on the ledger.

The content is a forgettable value or a large shared row. docs/reference/documents.md specifies it.
"""

import json
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any

from .answers import Agreement, Provenance
from .crypto import plain_digest
from .encoding import Reader, Text, raw
from .errors import ProofError, need
from .proof_file import HEX, pick
from .records import Entry, stand_in
from .results import Result
from .terms import transaction_of

OPENING, FIELD, END = b"{\n", b'  "attachment": "', b'",\n'
BYTES_MAX, PIECES_MAX, COLUMNS_MAX = 16 << 20, 4096, 1600
SALT_BYTES = 32
STAND_IN = re.compile(b"forgettable:([0-9a-f]{64})")
TEXT, BINARY, OMITTED = 0, 1, 2
HEAD = re.compile(
    rb'\{"":\{"id":(0|[1-9]\d{0,19}),"pieces":([1-9]\d{0,3}),"digest":"([0-9a-f]{64})"\}\}'
)
MISMATCH = "the attachment does not match the digest that the proof shows"


@dataclass(frozen=True)
class Attachment:
    """The verified content that the value of `key` stands for."""

    kind: str
    """`forgettable value` or `large row`."""
    key: bytes
    value: bytes = field(repr=False)
    """The forgettable value, or the row as a JSON object of its stored fields."""


def detach(given: dict[str, Any] | Text) -> tuple[dict[str, Any] | Text, bytes | None]:
    """Splits a file or its parsed JSON into an ordinary proof and the unverified attachment."""
    rest: dict[str, Any] | Text
    if isinstance(given, dict) and "attachment" in given:
        rest = dict(given)
        digits = rest.pop("attachment")
    elif isinstance(given, str | bytes) and (file := raw(given)).startswith(OPENING + FIELD):
        line, _, tail = file.removeprefix(OPENING + FIELD).partition(END)
        rest, digits = OPENING + tail, line.decode()
    else:
        return given, None
    need(len(digits) <= 2 * BYTES_MAX, "the attachment is too long")
    return rest, bytes.fromhex(pick("attachment", digits, HEX))


def written_by(result: Result, application: str) -> Iterator[tuple[bytes, bytes | None]]:
    """Yields the keys and values that a transaction has written, unless it is an agreement's."""
    if result.code == 0 and (transaction := transaction_of(result.operation, application)):
        yield from ((it.key, it.value) for it in transaction.changes)


def listed_in(items: Iterable[object]) -> Iterator[tuple[bytes, bytes | None]]:
    """Yields the keys and values of a page's entries and executed agreements."""
    for item in items:
        entry = item.entry if isinstance(item, Provenance) else item
        if isinstance(entry, Entry):
            yield entry.key, entry.value
        elif isinstance(item, Agreement) and item.state == "executed":
            yield from ((it.key, it.value) for it in item.transaction.changes)


def verify(content: bytes, proved: Iterable[tuple[bytes, bytes | None]]) -> Attachment:
    """Checks `content` against the only value among the keys and values of a verified proof."""
    values = [(key, value) for key, value in proved if value is not None]
    need(len(values) == 1, "a proof with an attachment must show exactly one value")
    key, held = values[0]
    if STAND_IN.fullmatch(held):
        salt, value = content[:SALT_BYTES], content[SALT_BYTES:]
        need(len(salt) == SALT_BYTES and stand_in(key, salt, value) == held, MISMATCH)
        return Attachment("forgettable value", key, value)
    head = HEAD.fullmatch(held)
    if head is None or b"_tables/" not in key:
        raise ProofError(MISMATCH)
    need(int(head[1]) < 1 << 64 and int(head[2]) <= PIECES_MAX, MISMATCH)
    need(plain_digest(content).hex().encode() == head[3], MISMATCH)
    return Attachment("large row", key, row_json(content))


def row_json(joined: bytes) -> bytes:
    """Converts the binary form of a large row to the JSON that `consortium verify` prints."""
    reader = Reader(joined)
    row: dict[str, str | list[str]] = {}
    left_out: list[str] = []
    while reader.left:
        name, tag = reader.take(reader.u(8)).decode(), reader.u(8)
        value = reader.take(int.from_bytes(reader.take(4), "big"))
        has_room = len(row) + len(left_out) < COLUMNS_MAX
        need(name and has_room and tag <= OMITTED, "the attachment is not a valid row")
        if tag == OMITTED:
            left_out.append(name)
        else:
            row[name] = value.decode() if tag == TEXT else f"\\x{value.hex()}"
    if left_out:
        row[""] = left_out
    return json.dumps(row, ensure_ascii=False, separators=(",", ":"), sort_keys=True).encode()
