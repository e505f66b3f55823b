"""Sets fields of a record in every kind of space.

Members cannot read a confidential or forgettable record, and must never see its fields. The client
therefore reads such a record, sets the fields itself, and writes the whole value on the condition
that its version is still the same. If another write came first, it starts again.

With an id, each round has an id of its own, which all clients derive alike. A retry finds the round
that took effect, and builds the same write from the version in its condition.
"""

import hashlib

from . import entry_lookup, entry_writer, first_attempt, ids, terms, updates
from .disclosure import PRIVATE
from .encoding import raw
from .entry import Written
from .entry_listing import EntryListing
from .entry_reader import EntryReader
from .erasure_counts import present_counts
from .errors import Rejected
from .fields import Patch
from .first_attempt import FirstAttempt
from .former_keys import listing_former_keys
from .guard import Guard
from .interface import ClientInterface
from .records import Query
from .results import Result
from .terms import Step, Transaction

ROUNDS_MAX = 32
"""The most rounds of one write. A lost round means that another write to the record succeeded."""


def set_fields(
    client: ClientInterface, key: bytes, patch: Patch, id: str | None, *, rewrites_erased: bool
) -> Written:
    guard = Guard(client)
    with listing_former_keys(client, id):
        is_secret = key.startswith(PRIVATE) or bool(
            entry_writer.forgettable_spaces(client, (Step(key, b""),), guard)
        )
    if not is_secret:
        operation = updates.encode_set(key, patch.fields, patch.expected)
        return entry_writer.once(client, lambda: client._submit(operation, id, guard), (), id)

    counts = present_counts(client, [key]) if rewrites_erased else ()
    number = 0
    while True:
        number += 1
        is_last = number == ROUNDS_MAX
        round_id = None if id is None else id_of_round(id, number)
        earlier = None if round_id is None else first_attempt.find(client, round_id)
        if earlier and has_lost(earlier) and not is_last:
            continue

        write = repeated(client, key, patch, earlier) if earlier else current(client, key, patch)
        write = Transaction(write.conditions + counts, write.changes)
        try:
            return entry_writer.transact(client, write, round_id)
        except Rejected as error:
            if error.code != "unmet" or is_last:
                raise


def id_of_round(id: str, number: int) -> str:
    return id if number == 1 else f"round {number} of {hashlib.sha256(raw(id)).hexdigest()}"


def has_lost(earlier: FirstAttempt) -> bool:
    """Returns whether a round has changed nothing, so that another one may have followed it."""
    if isinstance(earlier.outcome, Result):
        return earlier.outcome.code_name == "unmet"
    return first_attempt.has_code(earlier.outcome, "already_rejected")


def current(client: ClientInterface, key: bytes, patch: Patch) -> Transaction:
    """Returns the write that sets the fields in the record's current value."""
    entry = entry_lookup.read(EntryReader(client, True), key, None)
    old = entry.value()
    # A token for a prefix does not learn the version.
    condition = Step(key, old) if entry.version is None else Step(key, None, entry.version)
    return Transaction((condition,), (Step(key, patch.apply(old)),))


def repeated(
    client: ClientInterface, key: bytes, patch: Patch, earlier: FirstAttempt
) -> Transaction:
    """Builds the write of an `earlier` round again. If the fields differ now, it will conflict."""
    written = terms.transaction_of(terms.decode(earlier.operation))
    version = written.conditions[0].version if written and written.conditions else None
    if version is None:
        raise ids.id_in_use()

    # If that version is gone, the next one serves too, because setting the fields again keeps it.
    reader = EntryReader(client, True)
    oldest = None
    for entry in EntryListing(
        reader, Query("history", key, version + 1, 2), reader.opener.place(key)
    ):
        if (entry.version or 0) < version:
            break
        if entry.content == "value":
            oldest = entry.value()
    if oldest is None:
        raise ids.id_in_use()

    new = Patch(patch.fields).apply(oldest)
    return Transaction((Step(key, None, version),), (Step(key, new),))
