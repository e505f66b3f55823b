"""Fetches proofs without their view chain, and only the steps that this client does not know.

A complete proof has one step for each past committee, so it grows with the ledger's age. `Genesis`
remembers the steps that it has verified, and they are put back into every proof that a caller sees.

Invariant: a proof that is returned has only steps that this client has verified.
"""

import time
from collections.abc import Iterable
from typing import Any

from .errors import Refused, Unreachable, need
from .member import Member
from .proof_file import DISCLOSURE, read_proof
from .proofs import Genesis, Json, Page, Result, Value, malformed_is_invalid

CONTENT = ("header", "key", "map")
"""The fields of a proof of a state that decide what it shows."""


def fetch_proof(
    member: Member, seconds: float, genesis: Genesis, path: str
) -> Result | Value | Page[Any]:
    """Verifies the proof that `member` has at `path`, which must include a query string."""
    response = ask_without_steps(member, seconds, path)
    return verify_response(member, seconds, genesis, response)


def verify_response(
    member: Member,
    seconds: float,
    genesis: Genesis,
    response: Json,
    verified: Iterable[Value | Page[Any]] = (),
) -> Result | Value | Page[Any]:
    """Verifies the proof in a response, and asks `member` for the steps that it needs.

    `verified` has the responses of other members. If one of them has the same header and content,
    it is returned instead, because another certificate for that header would prove nothing new.
    """
    proof = response.get("proof")
    with malformed_is_invalid():
        need(isinstance(proof, dict) and proof, "the proof is missing")
        short: Json = dict(proof or {})
        for known in verified:
            if all(short.get(name) == known.proof[name] for name in CONTENT):
                return known
        short.pop("views", None)
        need(short["proof"] != DISCLOSURE, "the proof is of an unknown kind")
        header = read_proof(short)["header"]
        need(header["chain"] == genesis.chain.hex(), "the proof is from another ledger")
    learn_views(member, seconds, genesis, header["view"])
    return genesis._check_without_steps(short)


def ask_without_steps(member: Member, seconds: float, path: str) -> Json:
    """Asks for a proof without its steps."""
    return member.ask(f"{path}&views=false", seconds)


def learn_views(member: Member, seconds: float, genesis: Genesis, view: int) -> None:
    """Verifies the steps up to `view`, which `member` claims to have reached.

    `seconds` covers all pages, so that a member cannot hold a call by sending one step at a time.
    The steps that were verified stay known after a failure, so that a long download resumes.
    """
    deadline = time.monotonic() + seconds
    while (first := len(genesis._views)) <= view:
        if (left := deadline - time.monotonic()) <= 0:
            done = f"the client has verified {first - 1} of {view} past committees"
            raise Unreachable(f"{done}, and continues from there")
        try:
            page = member.ask(f"/v1/views?from={first}", left)
        except Refused as error:
            # This must not count as the ledger's rejection of the caller's request.
            raise Unreachable(f"the member does not show view {first} ({error})") from error
        with malformed_is_invalid():
            genesis._extend(first, [it["step"] for it in page["views"]])
        need(len(genesis._views) > first, f"the member does not show the steps to view {view}")
