"""Reads one entry, and builds the file that proves it."""

from dataclasses import replace
from typing import Any, NamedTuple

from . import erasable, readers
from .agreement import agree_on_closing
from .attachment import attach
from .disclosure import ConfidentialError
from .entry import Entry, EntryProof, NoValue
from .entry_listing import EntryListing
from .entry_reader import EntryReader, unopened, without_value
from .errors import AccessError, ProofHasNeighbours, Refused
from .keyring import Place, no_space
from .proof_file import proof_text
from .records import Moment, Query


class Found(NamedTuple):
    """The result of looking up one key."""

    entry: Entry
    proof: dict[str, Any] | None = None
    stored: bytes | None = None
    """The value in that proof, unless the proof shows that it was forgotten."""
    has_neighbours: bool = False


def read(reader: EntryReader, key: bytes, at: Moment | None) -> Entry:
    place = reader.opener.place(key)
    try:
        return look_up(reader, key, at, place).entry
    except ConfidentialError as error:
        # Only a reader can compute the stored key of a hidden name.
        return unopened(key, error)


def look_up(reader: EntryReader, key: bytes, at: Moment | None, place: Place) -> Found:
    if not reader.has_spaces:
        return look_up_in_map(reader, key)

    try:
        listing = EntryListing(reader, Query("record", key, at=at), place)
    except AccessError as error:
        # The proof of a query can show neighbouring keys, which a narrow token may not see.
        if error.code != "proof_withheld" or at is not None or place.view or place.is_unused:
            raise
        return look_up_in_map(reader, key)

    stored_key = key if place.is_unused else listing._stored.key
    never_written = Entry(key=key, stored_key=stored_key, content="absent", version=0)
    entry = next(iter(listing), never_written)
    if entry.content == "closed":
        return Found(entry)

    page = listing._first
    stored = next((item.value for item in page.items if item.state == "present"), None)
    return Found(entry, page.proof, stored, page.has_neighbours)


def look_up_in_map(reader: EntryReader, key: bytes) -> Found:
    """Reads only the value of a key that is stored as it is, which needs no right to query."""
    client = reader.client
    try:
        found = client._stored_value(key)
    except Refused as error:
        if error.code != "closed":
            raise
        if not agree_on_closing(client._members, client.genesis.seats, key):
            raise
        return Found(without_value(key, "closed"))

    if found.value is None:
        return Found(without_value(key, "absent"), found.proof)
    return Found(reader.open(key, found.value, None, None, found.height), found.proof, found.value)


def prove(reader: EntryReader, key: bytes, at: Moment | None, with_neighbours: bool) -> EntryProof:
    client, place = reader.client, reader.opener.place(key)
    if place.is_unused:
        # A proof names its key, and before format 3 such a key could have had a plain value.
        if not client.genesis.has_older_data:
            raise no_space(key)
        place = Place(None, key)

    entry, proof, stored, has_neighbours = look_up(reader, key, at, place)
    # The state of a closed key does not show a later erasure.
    shows_no_value = entry.content in ("absent", "forgotten") and stored is None
    if entry.content != "value" and not shows_no_value:
        raise NoValue(entry)
    if not proof:
        raise NoValue(replace(entry, problem="a token for a prefix gets no proof of that"))
    if has_neighbours and not with_neighbours:
        raise ProofHasNeighbours

    if stored is None or stored == entry.value():
        return EntryProof(entry, proof_text(proof), False)
    if place.view:
        disclosed = readers.disclose(client, key, entry.version, with_neighbours=with_neighbours)
        return EntryProof(entry, disclosed.file, True)

    # The ledger has only a salted digest, so the file must carry the salt and the value.
    try:
        salt, value = erasable.fetch_salted(client, reader.opener.cache, key, stored)
    except erasable.NotHeld as error:
        raise NoValue(unopened(key, error)) from None
    return EntryProof(entry, attach(proof_text(proof), salt + value), True)
