"""Makes a write with an id execute once, even if it is signed on several machines.

A rounded expiry marks a transaction as having an id, which the ledger remembers for 24 hours from
format 4. Writes without an id must avoid that mark.

Earlier formats remember a transaction until the latest expiry with which it was ordered. A faulty
member could keep an attempt that expires later, and submit it when the first one is forgotten. All
clients therefore compute the same expiry, which rises in large steps, and an attempt that outlives
the executed one must reach f + 1 members. See docs/use/write-a-client.md.
"""

from typing import cast

from .errors import AccessError, Refused, need
from .member import Member
from .members import Members
from .proofs import Genesis, read_group
from .results import Result
from .view_chain import fetch_proof

EXPIRY_STEP_BLOCKS = 1000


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


def executed_operation(members: Members, genesis: Genesis, client: str, sequence: int) -> bytes:
    """Returns the operation of a transaction, or no bytes if no member proves that it executed."""

    def look_up(member: Member, seconds: float) -> bytes:
        try:
            return prove(member, seconds, genesis, client, sequence).operation
        except AccessError:
            return b""
        except Refused as error:
            if error.code not in ("not_found", "pruned"):
                raise
            return b""

    # One correct member would not be enough, because it may lag.
    return max(members.ask(look_up, 2 * members.faults(genesis.seats) + 1))
