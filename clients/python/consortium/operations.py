"""Decodes operations of the applications `kv` and `records` into the JSON that members show.

The verifier uses this to find what a transaction or an agreement writes. See
docs/reference/records.md for the bytes.
"""

import re
from collections.abc import Callable
from typing import Any

from .encoding import Reader
from .errors import ProofError, need
from .records import MODES

PUT, GET, DELETE, CAS, RAW = 1, 2, 3, 4, 5
TRANSACT, CREATE_SPACE, CHANGE_SPACE, FORGET, REMOVE_SPACE = 0x10, 0x11, 0x12, 0x13, 0x14
STAND_IN = re.compile(b"forgettable:([0-9a-f]{64})")

Operation = dict[str, dict[str, Any]]
"""An operation in the shape of its JSON, but with keys and values as bytes."""


def read_operation(data: bytes, application: str) -> Operation | None:
    """Decodes an operation. Returns None if it is malformed or of another application."""
    if application not in ("kv", "records") or (application == "kv" and data[:1] > bytes([RAW])):
        return None
    if put := read_put(data):
        return put
    r = Reader(data)
    forms: dict[int, Callable[[], Operation]] = {
        GET: lambda: {"get": {"key": r.part()}},
        DELETE: lambda: {"del": {"key": r.part()}},
        CAS: lambda: {
            "cas": {"key": r.part(), "old": r.part() if r.flag() else None, "new": r.part()}
        },
        RAW: lambda: {"raw": {"bytes": r.part().hex()}},
        TRANSACT: lambda: {"transact": read_transaction(r)},
        CREATE_SPACE: lambda: {"create_space": read_new_space(r)},
        CHANGE_SPACE: lambda: {"change_space": read_space_change(r)},
        FORGET: lambda: {"forget": {"key": r.part()}},
        REMOVE_SPACE: lambda: {"remove_space": {"prefix": r.part()}},
    }
    try:
        operation = forms[r.u(8)]()
        r.end()
    except (ProofError, LookupError, UnicodeDecodeError):
        return None
    return operation


def read_put(data: bytes) -> Operation | None:
    """Decodes a put without a `Reader`, because most operations are puts."""
    key_end = 5 + int.from_bytes(data[1:5], "little")
    value_start = key_end + 4
    value_bytes = int.from_bytes(data[key_end:value_start], "little")
    if len(data) != value_start + value_bytes or data[0] != PUT:
        return None
    return {"put": {"key": data[5:key_end], "value": data[value_start:]}}


def read_transaction(r: Reader) -> dict[str, Any]:
    conditions: list[Operation] = []
    for _ in range(r.u(16)):
        key, kind = r.part(), r.u(8)
        need(kind <= 2, "a condition is of an unknown kind")
        if kind == 0:
            conditions.append({"absent": {"key": key}})
        elif kind == 1:
            conditions.append({"value": {"key": key, "value": r.part()}})
        else:
            conditions.append({"version": {"key": key, "version": r.u(64)}})
    changes: list[Operation] = []
    for _ in range(r.u(16)):
        fields = {"key": r.part()}
        changes.append({"put": fields | {"value": r.part()}} if r.flag() else {"del": fields})
    return {"if": conditions, "do": changes} if conditions else {"do": changes}


def read_names(r: Reader) -> list[str]:
    return [r.part().decode() for _ in range(r.u(8))]


def read_new_space(r: Reader) -> dict[str, Any]:
    return {
        "prefix": r.part(),
        "writers": read_names(r),
        "mode": MODES[r.u(8)],
        "keep_versions": r.u(32),
        "keep_seconds": r.u(32),
        "forgettable": r.flag(),
    }


def read_space_change(r: Reader) -> dict[str, Any]:
    fields = {
        "prefix": r.part(),
        "owner": r.part().decode() if r.flag() else None,
        "add_writers": read_names(r) or None,
        "remove_writers": read_names(r) or None,
        "mode": MODES[r.u(8)] if r.flag() else None,
        "keep_versions": r.u(32) if r.flag() else None,
        "keep_seconds": r.u(32) if r.flag() else None,
    }
    return {name: value for name, value in fields.items() if value is not None}
