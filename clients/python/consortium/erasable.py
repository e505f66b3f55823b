"""Stores and fetches the envelopes of spaces that are both confidential and forgettable.

Invariant: once an envelope is erased, nothing that remains lets anyone compute it from a guess of
the value, not even with the writer's key. Its nonce is therefore always random. A write with an id
keeps that nonce in a file, but only until the envelope is delivered.
"""

import secrets
import time
from functools import partial

from . import terms
from .cancellation import sleep
from .disclosure import ENVELOPE_SALT, ConfidentialError
from .encoding import decode, fixed
from .errors import AccessError, Refused, Unreachable, need
from .interface import ClientInterface
from .member import Member
from .operations import CAS, PUT, SIZE_CLASSES_KIB, STAND_IN, TRANSACT
from .pins import Pins, file_of
from .records import Query, stand_in
from .space_cache import Cache
from .terms import Step, Transaction, transaction_of

KEYS_MAX = 4096
"""The most conditions and changes of a transaction."""
PENDING = "pending-"
PENDING_SECONDS = 24 * 3600
"""How long the nonce of an interrupted write is kept, which is as long as its id lasts."""
WAIT_SECONDS, PAUSE_SECONDS = 3.0, 0.1
"""How long a reader waits for an envelope that its writer is probably still uploading."""
IMPATIENT_SECONDS = 30.0
"""How long it does not wait again after waiting in vain, which a hostile writer can cause."""


class NotHeld(ConfidentialError):
    """The members do not have a value. `reason` is `forgotten`, `not_found` or `absent`."""

    def __init__(self, key: bytes, reason: str) -> None:
        if reason == "forgotten":
            super().__init__(reason, f"the value of {key!r} was forgotten")
        else:
            what = f"the forgettable value of {key!r} was not delivered, or is gone"
            super().__init__("undelivered", f"{what}: if so, its writer must write it again")
        self.reason = reason


def pending_nonce(pins: Pins, signer: str, id: str, is_first: bool) -> tuple[bytes | None, str]:
    """Returns the nonce of the write with `id`, and its file. Only a first attempt makes one."""
    pins.expire(PENDING, PENDING_SECONDS)
    name = file_of(fixed(signer) + id.encode(), PENDING)
    with pins.locked():
        nonce = pins.read(name, fixed)
        if not nonce and is_first:
            nonce = secrets.token_bytes(32)
            pins.write(name, nonce.hex())
    return nonce, name


def sized(sealed: bytes, longest_bytes: int) -> bytes:
    """Adds the size class of its envelopes to a write, unless that would cover other stand-ins."""
    write = transaction_of(terms.decode(sealed))
    if write and any(STAND_IN.fullmatch(it.value or b"") for it in write.changes):
        return sealed
    return with_size_class(sealed, longest_bytes)


def with_size_class(sealed: bytes, longest_bytes: int) -> bytes:
    """Declares that no forgettable value of a write is longer, if a class and the form allow it."""
    kib = next((it for it in SIZE_CLASSES_KIB if longest_bytes <= it << 10), None)
    write = transaction_of(terms.decode(sealed)) if sealed[0] in (PUT, CAS, TRANSACT) else None
    if not (longest_bytes and kib and write and len(write.steps) < KEYS_MAX):
        return sealed
    declaration = Step(b"_size/%dk%s" % (kib, b"" if sealed[0] == TRANSACT else b"/kv"))
    return Transaction((*write.conditions, declaration), write.changes).to_bytes()


def path_of(key: bytes) -> str:
    return f"/v1/forgettable?encoding=hex&key={key.hex()}"


def give(member: Member, seconds: float, key: bytes, salt: bytes, value: bytes) -> None:
    """Sends a forgettable value to one member, which does not need it if its prefix is closed."""
    try:
        member.ask(path_of(key), seconds, "PUT", salt + value)
    except Refused as error:
        if error.code != "absent" or not is_closed_or_held(member, seconds, key, salt, value):
            raise


def is_closed_or_held(
    member: Member, seconds: float, key: bytes, salt: bytes, value: bytes
) -> bool:
    """A member that has dropped a closed key says so, or has erased the value, or serves it."""
    digest = stand_in(key, salt, value)[-64:].decode()
    try:
        member.ask(f"{path_of(key)}&digest={digest}", seconds)
    except (AccessError, Refused) as error:
        return error.code in ("closed", "forgotten")
    return True


def upload(client: ClientInterface, key: bytes, envelope: bytes, is_proposed: bool) -> None:
    """Sends an envelope to all members, and requires that f + 1 of them store it."""
    members = client._members
    send = partial(give, key=key, salt=ENVELOPE_SALT, value=envelope)
    try:
        members.ask(send, len(members.order), members.convincing(client.genesis.seats))
    except (Refused, Unreachable):
        # The value may have been forgotten or replaced in the meantime.
        held, page = stand_in(key, ENVELOPE_SALT, envelope), client.page(Query("history", key))
        found = next((entry for entry in page.items if entry.value == held), None)
        if is_proposed or (found.state == "present" if found else page.next is not None):
            raise


def fetch(client: ClientInterface, cache: Cache, key: bytes, held: bytes) -> bytes:
    """Returns the envelope behind the stand-in `held`."""
    salt, envelope = fetch_salted(client, cache, key, held)
    if salt != ENVELOPE_SALT:
        raise NotHeld(key, "not_found")
    return envelope


def fetch_salted(
    client: ClientInterface, cache: Cache, key: bytes, held: bytes
) -> tuple[bytes, bytes]:
    """Returns the salt and the value behind `held`, and waits briefly if they are missing."""
    stored, start, members = held.partition(b"@")[0], time.monotonic(), client._members
    path = f"{path_of(key)}&digest={stored[-64:].decode()}"

    # As an error, a missing value would be asked for again until the client's timeout.
    def ask(member: Member, seconds: float) -> tuple[bytes, bytes] | str:
        try:
            told = member.ask(path, seconds)
        except Refused as error:
            if error.code not in ("forgotten", "not_found", "absent"):
                raise
            return error.code
        salt, value = fixed(told["salt"]), decode(told["value"], told["encoding"])
        is_it = stand_in(key, salt, value) == stored
        need(is_it, "the member sent another value than the one that the ledger refers to")
        return salt, value

    # That a value is gone has no proof, and callers stop waiting for it or skip its upload.
    needed = members.convincing(client.genesis.seats)
    while True:
        answers = members.ask(ask, rejections=needed)
        if isinstance(answers[0], str) and len(members.order) > 1:
            answers = members.ask(ask, len(members.order), needed, rejections=needed)
        for answer in answers:
            if isinstance(answer, tuple):
                return answer

        if answers.count("forgotten") >= needed:
            raise NotHeld(key, "forgotten")
        reason = "absent" if answers.count("absent") >= needed else "not_found"
        if start < cache.impatient_until:
            raise NotHeld(key, reason)
        if time.monotonic() > start + WAIT_SECONDS:
            cache.impatient_until = time.monotonic() + IMPATIENT_SECONDS
            raise NotHeld(key, reason)
        sleep(PAUSE_SECONDS)
