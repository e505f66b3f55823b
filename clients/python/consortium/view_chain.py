"""Fetches the steps of the view chain that this client has not verified yet."""

import time

from .errors import Refused, Unreachable, need
from .member import Member
from .proofs import Genesis


def steps_to(member: Member, seconds: float, genesis: Genesis, view: int) -> list[str]:
    """Returns the verified steps up to `view`, which `member` claims to have reached.

    The steps that were verified stay known after a failure, so that a long download resumes.
    """
    deadline = time.monotonic() + seconds
    while (first := len(genesis._views)) <= view:
        if (left := deadline - time.monotonic()) <= 0:
            raise Unreachable(f"the client has verified only {first - 1} of {view} views so far")
        try:
            page = member.ask(f"/v1/views?from={first}", left)["views"]
        except Refused as error:
            # This must not count as the ledger's rejection of the caller's request.
            raise Unreachable(f"the member does not show view {first} ({error})") from error
        genesis._extend(first, [it["step"] for it in page])
        need(len(genesis._views) > first, f"the member does not show the steps to view {view}")
    return [it.step for it in genesis._views[1 : view + 1]]
