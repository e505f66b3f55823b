"""Makes a write with an id execute once, even if it is signed on several machines.

A rounded expiry marks a transaction as having an id, which the ledger remembers for 24 hours from
format 4. Writes without an id must avoid that mark.

Earlier formats remember a transaction until the latest expiry with which it was ordered. A faulty
member could keep an attempt that expires later, and submit it when the first one is forgotten. All
clients therefore compute the same expiry, which rises in large steps, and an attempt that outlives
the executed one must reach f + 1 members. See docs/use/clients.md.
"""

import hashlib
from typing import cast

from .errors import AccessError, Refused, need
from .member import Member
from .members import Members
from .proofs import Genesis, read_group
from .results import Result
from .view_chain import fetch_proof

EXPIRY_STEP_BLOCKS = 1000
ATTEMPTS_MAX = 3
"""How often a confidential write is sealed if its space keeps starting new epochs."""


def checked_id(id: object) -> str | None:
    """Returns `id`, and raises `TypeError` unless it is a string or None."""
    if id is None or isinstance(id, str):
        return id
    raise TypeError(f"id must be a string, not {type(id).__name__}: pass str(id)")


def id_of_attempt(id: str, attempt: int) -> str:
    """Returns the id of an attempt of a confidential write. A rejected one has used up its id."""
    return id if attempt == 1 else f"resealed-{attempt}-{hashlib.sha256(id.encode()).hexdigest()}"


def conflict() -> Refused:
    """Returns the error for an id that provably has another operation."""
    return Refused(409, "conflict", "this id was already used for another operation")


def id_in_use() -> Refused:
    """Returns the error for a write that may be the one that has executed with its id."""
    message = (
        "a write with this id has already executed, and the client cannot tell whether it was this "
        "one, so nothing more was written. Do not repeat the write with a new id, or it may take "
        "effect twice. Check the history of its keys, and write only what is missing."
    )
    return Refused(409, "id_in_use", message)


def adjust_expiry(genesis: Genesis, expiry: int, *, has_id: bool) -> int:
    """Raises an expiry so that it is a multiple of the ledger's step exactly if there is an id."""
    most: int = genesis.parameters["expiry_blocks_max"]
    step = min(max(most // 20, 1), EXPIRY_STEP_BLOCKS)
    if has_id:
        return expiry + -expiry % step
    return expiry + 1 if step > 1 and expiry % step == 0 else expiry


def remembered_until(result: Result) -> int:
    """Returns the expiry of the attempt that executed."""
    group = read_group(bytes.fromhex(result.proof["group"]["bytes"]))
    return min(expiry for sequence, expiry, _ in group if sequence == result.sequence)


def prove(member: Member, seconds: float, genesis: Genesis, client: str, sequence: int) -> Result:
    """Fetches the proof of a transaction from one member, and verifies it."""
    path = f"/v1/transactions/{client}/{sequence}?proof=true"
    shown = fetch_proof(member, seconds, genesis, path)
    is_ours = isinstance(shown, Result) and (shown.client, shown.sequence) == (client, sequence)
    need(is_ours, "the proof is about something else")
    return cast(Result, shown)


def executed(members: Members, genesis: Genesis, client: str, sequence: int) -> Result | None:
    """Returns a transaction, or None if no member proves that it executed."""

    def look_up(member: Member, seconds: float) -> Result | None:
        try:
            return prove(member, seconds, genesis, client, sequence)
        except AccessError:
            return None
        except Refused as error:
            if error.code not in ("not_found", "pruned"):
                raise
            return None

    # One correct member would not be enough, because it may lag.
    results = members.ask(look_up, 2 * members.faults(genesis.seats) + 1)
    return max(filter(None, results), key=lambda result: result.height, default=None)
