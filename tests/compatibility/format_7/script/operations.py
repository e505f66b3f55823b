"""Encodes operations, and works out their results, as `docs/reference` specifies."""

import json
from collections.abc import Iterable, Mapping
from hashlib import sha256
from typing import NamedTuple

from consortium.crypto import digest
from consortium.encoding import Text, part, u

DONE, ABSENT, FULL = 0, 1, 3
DENIED, FIXED, UNMET, OCCUPIED, NEEDS_VOTE, BAD_RULES, NO_SPACE, FORGETTABLE = range(6, 14)
COSTLY, RESERVED, RULE, CONFIDENTIAL, STALE_EPOCH, AGREEMENT, CLOSED = range(14, 21)
UNDECLARED, ERASED = 21, 22
REGISTER_FULL, NO_CHANGE = 267, 270
NO_VOTE, NO_SPONSOR, NOT_INVITED, NAME_USED = range(288, 292)
CREATED, REPLACED, EFFECTIVE = b"\0", b"\1", b"\0"

RESTORES = "a version of the record has been erased, and this write could restore it"
GOVERNED = "the ledger has a rulebook, so only a new rulebook can change its spaces"


class Case(NamedTuple):
    """An operation with its expected result."""

    operation: bytes
    code: int = DONE
    result: Text = b""


def compact(value: object) -> str:
    return json.dumps(value, separators=(",", ":"))


def put(key: Text, value: Text) -> bytes:
    return b"\1" + part(key) + part(value)


def creates(key: Text, value: Text) -> Case:
    return Case(put(key, value), DONE, CREATED)


def shows(key: Text, value: Text | None) -> Case:
    get = b"\2" + part(key)
    return Case(get, ABSENT) if value is None else Case(get, DONE, value)


def delete(key: Text) -> bytes:
    return b"\3" + part(key)


def transact(changes: Mapping[str, Text | None], versions: Mapping[str, int] = {}) -> bytes:
    encoded = b"\x10" + u(16, len(versions))
    for key, version in versions.items():
        encoded += part(key) + b"\2" + u(64, version)

    encoded += u(16, len(changes))
    for key, value in changes.items():
        encoded += part(key) + (b"\0" if value is None else b"\1" + part(value))
    return encoded


def settings(writers: Iterable[str], erases: bool = False) -> bytes:
    encoded = [part(writer) for writer in sorted(writers)]
    return u(8, len(encoded)) + b"".join(encoded) + bytes(9) + u(8, erases)


def create(prefix: str, *writers: str, erases: bool = False) -> bytes:
    return b"\x11" + part(prefix) + settings(writers, erases)


def create_ruled(prefix: str, rule: str, *writers: str) -> bytes:
    rules = b"\1\1" + part("r", 8) + part(rule, 16)
    return b"\x18" + part(prefix) + settings(writers) + b"\1" + part(rules) + b"\0"


def forget(key: str) -> bytes:
    return b"\x13" + part(key)


def remove_space(prefix: str) -> bytes:
    return b"\x14" + part(prefix)


def clear_space(prefix: str) -> bytes:
    return b"\x16" + part(prefix)


def remove_account(name: str) -> bytes:
    return b"\x17" + part(name)


def close(prefix: str) -> bytes:
    return b"\x30" + part(prefix)


def agree(prefix: str) -> bytes:
    return b"\x32" + part(prefix)


def cancel(prefix: str) -> bytes:
    return b"\x33" + part(prefix)


def advance(prefix: str, consent: bytes | None = None) -> bytes:
    return b"\x3f" + part(prefix) + (b"\0" if consent is None else b"\1" + consent)


def by_vote(operation: bytes) -> bytes:
    return b"\0\x15" + part(operation)


def on_partner(kind: int, *fields: bytes) -> bytes:
    return b"\0\x24" + u(8, kind) + b"".join(fields)


def contents(records: Mapping[str, tuple[int, str | None]]) -> bytes:
    """Returns the digest of a closing request for keys with these versions and values."""
    so_far = bytes(32)
    for key, (version, value) in sorted(records.items()):
        fields = part(key, 16) + u(64, version) + u(8, value is not None) + (value or "").encode()
        so_far = digest("map", b"closing request\0" + so_far + fields)
    return so_far


def count_key(key: str) -> str:
    return "_tables/erased," + sha256(key.encode()).hexdigest()


def has_count(key: str, count: int) -> Case:
    return Case(transact({}, {count_key(key): count}))


def total_key(definition: bytes, group: str) -> str:
    digits = sha256(b"total\0" + definition).hexdigest()
    return f"_tables/total,{digits[:32]},{group}"


def references(source: str, target: str, path: str) -> bytes:
    """Returns the definition of a count of references."""
    return part(source) + u(8, 5, 0, 0) + part(target) + part(path, 8)
