"""Decodes updates, which set fields of records, and the titles of agreements.

They exist from format 5 of a ledger. docs/reference/records.md specifies their bytes.
"""

from dataclasses import dataclass

from .disclosure import KEY_BYTES_MAX
from .encoding import Reader
from .errors import need
from .terms import Step, Transaction, read_transaction

PLACEHOLDER_KEY = b"_update/upgrade-the-client-to-read-it"
TITLE = b"_title/"
TITLE_BYTES_MAX = 200


@dataclass(frozen=True)
class FieldSet:
    """New values for some fields of the records at `keys`."""

    keys: tuple[bytes, ...]
    fields: str
    """The text of a JSON object with the fields to replace or add."""
    expected: str
    """The text of a JSON object with the values that fields must have before."""


@dataclass(frozen=True)
class Update:
    """A transaction that also sets fields of records."""

    transaction: Transaction
    """The ordinary conditions and changes."""
    sets: tuple[FieldSet, ...]


def read_update(data: bytes) -> Update:
    r = Reader(data)
    transaction = read_transaction(r)
    sets = tuple(read_set(r) for _ in range(r.u(16)))
    r.end()
    return Update(transaction, sets)


def read_set(r: Reader) -> FieldSet:
    fields = r.part().decode()
    expected = r.part().decode()

    keys = [b""]
    for _ in range(r.u(16)):
        shared = r.u(8)
        key = keys[-1][:shared] + r.part(16)
        is_valid = shared <= len(keys[-1]) and keys[-1] < key and len(key) <= KEY_BYTES_MAX
        need(is_valid, "the keys of an update are malformed")
        keys.append(key)
    return FieldSet(tuple(keys[1:]), fields, expected)


def is_placeholder(transaction: Transaction) -> bool:
    """Returns whether the transaction of an agreement may stand for an update."""
    if len(transaction.changes) != 1 or transaction.changes[0].key != PLACEHOLDER_KEY:
        return False
    digits = (transaction.changes[0].value or b"").removeprefix(b"+")
    return digits.isdigit() and len(digits.lstrip(b"0")) <= 5 and int(digits[-5:]) < 1 << 16


def title_of(transaction: Transaction) -> str | None:
    """Returns the title that the last condition of an agreement's transaction carries."""
    if not transaction.conditions:
        return None
    last = transaction.conditions[-1]
    title = last.key[len(TITLE) :]
    if last != Step(TITLE + title) or not 1 <= len(title) <= TITLE_BYTES_MAX:
        return None

    try:
        return title.decode()
    except UnicodeDecodeError:
        return None
