"""Decodes the rule sets and the transactions that a proof contains.

docs/reference/records.md specifies their bytes.
"""

from dataclasses import dataclass
from typing import NamedTuple

from .disclosure import HIDDEN, VISIBLE
from .encoding import Reader, part, u
from .errors import ProofError, need

PUT, CAS, TRANSACT = 1, 4, 0x10
SIGNATURE_BYTES = 64
LANGUAGE = 1
GRANT_BYTES, READING_KEY_BYTES = 112, 37


@dataclass(frozen=True)
class Step:
    """A condition or a change. Without a `value` or a `version`, the key is absent or deleted."""

    key: bytes
    value: bytes | None = None
    version: int | None = None

    def to_bytes(self) -> bytes:
        if self.version is not None:
            return part(self.key) + b"\2" + u(64, self.version)
        return part(self.key) + (b"\0" if self.value is None else b"\1" + part(self.value))


@dataclass(frozen=True)
class Transaction:
    """Changes that are applied together if all conditions are met."""

    conditions: tuple[Step, ...]
    changes: tuple[Step, ...]

    def to_bytes(self) -> bytes:
        lists = (self.conditions, self.changes)
        each = (u(16, len(it)) + b"".join(step.to_bytes() for step in it) for it in lists)
        return u(8, TRANSACT) + b"".join(each)


class Grant(NamedTuple):
    """One epoch's secrets for one reader. Tuples sort in the order that the ledger requires."""

    reader: str
    epoch: int
    generation: int
    grant: bytes


def read_rule_set(data: bytes) -> list[tuple[str, str]]:
    r = Reader(data)
    need(r.u(8) == LANGUAGE, "the rules are in an unknown language")
    rules = [(r.part(8).decode(), r.part(16).decode()) for _ in range(r.u(8))]
    r.end()
    return rules


def read_hides_names(r: Reader) -> bool:
    names = r.u(8)
    need(names in (VISIBLE, HIDDEN), "a space neither shows nor hides its names")
    return names == HIDDEN


def read_condition(r: Reader) -> Step:
    key, kind = r.part(), r.u(8)
    need(kind <= 2, "a condition is of an unknown kind")
    if kind == 2:
        return Step(key, version=r.u(64))
    return Step(key, r.part() if kind == 1 else None)


def read_step(r: Reader) -> Step:
    return Step(r.part(), r.part() if r.flag() else None)


def read_transaction(r: Reader) -> Transaction:
    conditions = tuple(read_condition(r) for _ in range(r.u(16)))
    changes = tuple(read_step(r) for _ in range(r.u(16)))
    return Transaction(conditions, changes)


def transaction_of(operation: bytes, application: str) -> Transaction | None:
    """Decodes a put, a cas or a transact. Returns None for other and for malformed operations."""
    r = Reader(operation)
    try:
        tag = r.u(8)
        if tag == PUT and application in ("kv", "records"):
            transaction = Transaction((), (Step(r.part(), r.part()),))
        elif tag == CAS and application in ("kv", "records"):
            old = read_step(r)
            transaction = Transaction((old,), (Step(old.key, r.part()),))
        elif tag == TRANSACT and application == "records":
            transaction = read_transaction(r)
        else:
            return None
        r.end()
    except ProofError:
        return None
    return transaction


def agreed(r: Reader) -> Transaction:
    """Reads a part that contains a whole `transact` operation."""
    operation = r.part()
    transaction = transaction_of(operation, "records")
    if transaction is None or operation[0] != TRANSACT:
        raise ProofError("the transaction of an agreement is malformed")
    return transaction
