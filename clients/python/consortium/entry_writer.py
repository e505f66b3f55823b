"""Chooses whether the values of a write are signed as they are, salted or encrypted.

The choice rests on the guard, which every operation passes again before it is signed. A wrong
choice therefore fails the write, but never publishes a secret.
"""

from collections.abc import Callable
from contextlib import suppress

from . import sealing
from .closed import closing_at
from .encoding import part, u
from .entry import OwnValueMissing, Written
from .entry_lookup import read
from .entry_reader import EntryReader
from .errors import AccessError, Error, Refused
from .failed_key import naming_the_key
from .former_keys import listing_former_keys
from .guard import Guard, NeedsSalt
from .interface import ClientInterface
from .invisible import quoted
from .opening import Opener, may_hide
from .operations import FORGET, STAND_IN, encode_put
from .records import Query
from .results import Result
from .space_search import Found
from .terms import Step, Transaction


def write(client: ClientInterface, key: bytes, value: bytes, id: str | None) -> Written:
    steps = (Step(key, value),)
    plain = encode_put(key, value)

    def put() -> Result:
        # Trying the ordinary put first lets concurrent writes share their requests. It would take a
        # lookalike for a digest, however, and refuse a value that fits only when it is salted.
        fits = len(plain) <= client.genesis.parameters["transaction_bytes_max"]
        if id is None and fits and not STAND_IN.fullmatch(value):
            with suppress(NeedsSalt):
                return client.put(key, value)

        guard = Guard(client)
        with listing_former_keys(client, id):
            spaces = forgettable_spaces(client, steps, guard)
        if spaces:
            return client._put_forgettable(key, value, id, guard)
        return sealing.submit(client, plain, id, guard=guard)

    return once(client, put, steps, id)


def delete(client: ClientInterface, key: bytes, id: str | None) -> Written:
    return once(client, lambda: client.delete(key, id=id), (), id)


def transact(client: ClientInterface, transaction: Transaction, id: str | None) -> Written:
    def submit() -> Result:
        guard = Guard(client)
        with listing_former_keys(client, id):
            spaces = forgettable_spaces(client, transaction.steps, guard)
        # The check before signing sees only the digests of these values.
        for step in transaction.steps:
            if step.value is not None and step.key in spaces:
                guard.need_declared(step.key, step.value)

        with naming_the_key(client._members, transaction):
            return sealing.submit(client, transaction.to_bytes(), id, spaces, guard)

    return once(client, submit, transaction.changes, id)


def forget(client: ClientInterface, key: bytes, id: str | None) -> Written:
    stored_key = key_to_forget(client, key)
    operation = u(8, FORGET) + part(stored_key)
    # The lookup sends the key, so it must pass the guard first.
    Guard(client).check(operation)
    is_key_unchecked = check_closed_key(client, key, stored_key)

    written = once(client, lambda: client.submit(operation, id=id), (), id)
    return Written(written.result, is_key_unchecked)


def once(
    client: ClientInterface, submit: Callable[[], Result], changes: tuple[Step, ...], id: str | None
) -> Written:
    """Submits a write, which also succeeds if the result of its first attempt has been pruned."""
    try:
        return Written(submit())
    except Refused as error:
        if id is None or error.code != "already_executed":
            raise

    # That attempt may have left a digest without a value.
    reader, spaces = EntryReader(client, True), forgettable_spaces(client, changes, Guard(client))
    for step in changes:
        if step.value is not None and (step.key in spaces or reader.opener.is_needed(step.key)):
            entry = read(reader, step.key, None)
            if entry._is_undelivered:
                raise OwnValueMissing(entry)
    return Written(None)


def forgettable_spaces(
    client: ClientInterface, steps: tuple[Step, ...], guard: Guard
) -> dict[bytes, Found]:
    """Returns the spaces of the keys whose values must be salted, but not encrypted."""
    opener, spaces = Opener(client), {}
    for step in steps:
        if step.value is None or opener.is_needed(step.key):
            continue

        # Whether the value is declared is left to the check before signing.
        for space in guard.inspect((Step(step.key, b""),), is_published=True):
            if STAND_IN.fullmatch(step.value):
                what = f"the value for {quoted(step.key)} has the form of a salted digest, "
                what += "which a forgettable space cannot store, so nothing was sent"
                raise Refused(422, "invalid", what)
            spaces[step.key] = space
    return spaces


def key_to_forget(client: ClientInterface, key: bytes) -> bytes:
    """Returns the stored key. That may be `key` itself, because a listing can lack a name."""
    opener = Opener(client)
    view = opener.find(key) if opener.is_needed(key) and may_hide(key) else None
    if not (view and view.space.hides_names and may_hide(key, view.space.prefix)):
        return client._key_to_forget(key)

    opener.check_key(view, key)
    if opener._hides(key, view.height):
        stored_key = client._key_to_forget(key)
        if client.page(Query("record", stored_key)).items:
            return stored_key
    return key


def check_closed_key(client: ClientInterface, key: bytes, stored_key: bytes) -> bool:
    """Raises if a closed key has never existed, and returns whether that could not be checked.

    Once the members have dropped a closed key, the ledger cannot tell whether it existed. A lookup
    that fails must not stop an erasure, so only a proof leads to a refusal.
    """
    query = Query("record", stored_key)
    try:
        page = client.page(query)
    except Error as error:
        if isinstance(error, AccessError) and error.code == "proof_withheld":
            return is_said_closed(client, stored_key)
        is_closed = isinstance(error, Refused) and error.code == "closed"
        return is_closed or closing_at(client, query) is not None

    closed = None if page.items else closing_at(client, query)
    if not closed:
        return False
    if page.time < closed[0].closed_by.time:
        return True
    if closed[0].forgettable:
        what = f"the closed key {quoted(key)} has never had a value, so nothing was sent"
        raise Refused(404, "never_written", what)
    return False


def is_said_closed(client: ClientInterface, stored_key: bytes) -> bool:
    """Returns whether the members call a key closed, which a narrow token cannot prove."""
    path = f"/v1/kv/{stored_key.hex()}?certified=true&encoding=hex"
    try:
        client._members.ask(lambda member, seconds: member.ask(path, seconds))
    except Error as error:
        return isinstance(error, Refused) and error.code == "closed"
    return False
