"""Decodes the rule sets and the transactions that the rows of a proof contain.

They exist from format 3 of a ledger. docs/reference/records.md specifies their bytes.
"""

from dataclasses import dataclass
from typing import NamedTuple

from .disclosure import HIDDEN, VISIBLE
from .encoding import Reader, part, u
from .errors import ProofError, need
from .operations import (
    TRANSACT,
    Operation,
    read_operation,
)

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


def agreed(r: Reader) -> Operation:
    """Reads a part that contains a whole `transact` operation."""
    operation = read_operation(r.part(), "records")
    if not operation or "transact" not in operation:
        raise ProofError("the transaction of an agreement is malformed")
    return operation


def transaction_of(operation: Operation | None) -> Transaction | None:
    """Returns the conditions and changes of an operation, or None if it is not a write."""
    [(name, fields)] = (operation or {"": {}}).items()
    if name in ("put", "del"):
        return Transaction((), (Step(**fields),))
    if name == "cas":
        return Transaction(
            (Step(fields["key"], fields["old"]),), (Step(fields["key"], fields["new"]),)
        )
    if name in ("propose", "accept"):
        fields = fields["transact"]
    elif name != "transact":
        return None
    lists = fields.get("if", []), fields["do"]
    return Transaction(
        *(tuple(Step(**it) for step in each for it in step.values()) for each in lists)
    )
