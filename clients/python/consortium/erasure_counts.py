"""States how often a key has been erased, in a write that is meant to follow those erasures.

The ledger rejects any other write that could restore the value.
"""

import hashlib
from collections.abc import Iterable

from .interface import ClientInterface
from .keyring import Keyring
from .records import Query
from .terms import Step


def count_key(stored_key: bytes) -> bytes:
    """Returns the key whose version counts the erasures of `stored_key`."""
    return b"_tables/erased," + hashlib.sha256(stored_key).hexdigest().encode()


def present_counts(client: ClientInterface, keys: Iterable[bytes]) -> tuple[Step, ...]:
    """Returns the conditions that none of `keys` is erased again from now on."""
    keyring = Keyring(client)
    conditions = []
    for key in keys:
        view = keyring.find(key) if keyring.is_needed(key) else None
        counter = count_key(keyring.stored_key(view, key) if view else key)
        found = client.page(Query("record", counter)).items
        conditions.append(Step(counter, None, found[0].version if found else 0))
    return tuple(conditions)
