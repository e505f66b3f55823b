"""Chooses the member that gets a write.

A distant member adds a round trip to every write, so the client times a status request to each
member, during the read that precedes the write. A faulty member can answer that quickly and still
swallow writes, so one that has held up a call is tried last for a while.
"""

import time
from functools import partial
from math import inf

from .cancellation import Scope
from .member import Member
from .parallel import start

PROBE_SECONDS = 2.0
"""The timeout of a status request. No call waits for it."""
DISTANCES_SECONDS = 60.0
"""How long the distances are used, so that a client finds a near member that has come back."""
DISTRUST_SECONDS = 60.0
"""How long a member is tried last. One that swallows writes costs a resend in each such period."""
NOISE_SECONDS = 0.005
NOISE_FACTOR = 1.25
"""Round trips that differ by less count as equal, so that the order of the list decides."""
SLOW_SECONDS = 0.5
SLOW_ROUND_TRIPS = 6
"""A write is slow after those seconds plus so many round trips to the farthest member. A correct
member needs about three."""


class Nearest:
    """The distances of one client's members. Threads share it, and at worst measure twice."""

    def __init__(self) -> None:
        self._distances: dict[Member, float] = {}
        self._measured_at = -inf

    def measure(self, members: list[Member], chain: bytes) -> None:
        """Starts to measure the distances, unless they are recent or there is no choice."""
        if len(members) == 1 or time.monotonic() < self._measured_at + DISTANCES_SECONDS:
            return

        self._measured_at = time.monotonic()
        self._distances = {}
        for member in members:
            start(partial(self._probe, member, chain), Scope())

    def _probe(self, member: Member, chain: bytes) -> None:
        """A member that fails, or that cannot reach a quorum, gets no distance."""
        asked_at = time.monotonic()
        status = member.status(chain, PROBE_SECONDS)
        if status["views"]["reachable"] >= status["quorum"]:
            self._distances[member] = time.monotonic() - asked_at

    def leave_if_slow(self, member: Member, seconds: float) -> None:
        """Distrusts a near member whose write took far longer than the distances explain."""
        distances = self._distances.copy()
        farthest = max(distances.values(), default=0)
        is_near = distances.get(member, inf) * NOISE_FACTOR + NOISE_SECONDS < farthest
        if is_near and seconds > SLOW_SECONDS + SLOW_ROUND_TRIPS * farthest:
            distrust(member)

    def sort(self, members: list[Member]) -> list[Member]:
        """Returns `members` in the order in which a write tries them."""
        now = time.monotonic()
        trusted = {
            member: self._distances.get(member, inf)
            for member in members
            if now >= member.distrusted_until
        }
        near = min(trusted.values(), default=inf) * NOISE_FACTOR + NOISE_SECONDS
        first = sorted(trusted, key=lambda member: max(trusted[member], near))
        return first + [member for member in members if member not in trusted]


def distrust(member: Member) -> None:
    """Records that `member` has held up a call that other members could serve."""
    member.distrusted_until = time.monotonic() + DISTRUST_SECONDS
