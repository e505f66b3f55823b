"""Reads the newest state, and finds out whether it is current.

A proof shows that a value was in the ledger at some height, but not that it is still there. A
member that is faulty or cut off can therefore serve an old value with a valid proof. So a read
takes the greatest height among the answers, and asks until a quorum has attested that nothing newer
was durable (attestations.py). A client that reaches a quorum asks it directly. Otherwise a member
relays the question to the others.

`Read._collect` is the only place that accepts a response as current. If the attestations stay too
few, a read raises `NotCurrent` after a few seconds. A check before signing keeps trying for as long
as its write may take.
"""

import queue
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from contextvars import copy_context
from datetime import UTC, datetime
from typing import Any, Generic, TypeVar

from .attestations import Attestation, Count, Tally
from .cancellation import Cancelled
from .errors import AccessError, NotCurrent, Refused, Unreachable
from .member import Member
from .members import FAILURES, PATIENCE, Members, denial
from .nearest import distrust
from .proofs import Genesis, Json, Page, Value
from .view_chain import ask_without_steps, learn_views

READ_PATIENCE = 5.0
"""Seconds that slow members get in the first round, so that a fast liar cannot outrun them."""
ATTEST_PATIENCE = 3.0
"""Seconds that a read with answers waits for attestations. A member may itself wait for a
certificate, and then for its peers."""
GRACE = 0.35
"""The hedge: the seconds of silence after which further members are asked."""
DIRECT_QUORUM_MAX = 11
"""The largest quorum that is asked directly. Each answer carries a proof, so relaying is cheaper
for a larger one."""

T = TypeVar("T", Value, Page[Any])
Answer = tuple[T, list[Attestation]]


class Read(Generic[T]):
    """One read of `path`. `verify` checks the proof in a member's response.

    No result is from below the height `floor`. If `may_be_absent`, members withhold their proof
    because the key is absent. If f + 1 of them do, a value that fewer members prove is probably an
    old one, so it is returned only if it is current.
    """

    def __init__(
        self,
        members: Members,
        genesis: Genesis,
        path: str,
        verify: Callable[[Member, float, Json], T],
        floor: int,
        may_be_absent: bool = False,
    ) -> None:
        self._members, self._genesis, self._path, self._floor = members, genesis, path, floor
        self._verify: Callable[[Member, float, Json], T] = verify
        self._may_be_absent = may_be_absent
        self._answers: dict[Member, T] = {}
        self._errors: dict[Member, Exception] = {}
        self._count = Count(0, genesis.seats)
        self._is_for_signing = False

    def newest(self) -> T:
        """Returns a response that is current or about the past, or raises `NotCurrent`."""
        return self._collect(1)

    def for_signing(self, least: int) -> T:
        """Returns a current response, or raises `Unreachable` when the time is up."""
        self._is_for_signing = True
        return self._collect(least)

    def _collect(self, least: int) -> T:
        """Gives up as soon as fewer than `least` members accept the credentials."""
        members = self._members
        start = time.monotonic()
        deadline = start + members.timeout
        scale = 1.0
        unconfirmed: Unreachable | None = None
        while True:
            self._ask(min(scale * READ_PATIENCE, max(deadline - time.monotonic(), GRACE)), scale)
            if not self._is_complete():
                self._raise_if_outvoted()

            if self._has_fresh_answer():
                newest = self._answers[self._newest_member()]
                if self._is_attested() or is_about_past(newest):
                    return newest
                unconfirmed = self._unconfirmed(newest)
                if not self._is_for_signing:
                    deadline = min(deadline, start + ATTEST_PATIENCE)

            for member, answer in self._answers.items():
                if answer.height < self._floor:
                    why = f"the member is at height {answer.height}, behind {self._floor}"
                    self._errors[member] = Unreachable(why)
            members.check_access(self._errors, least)
            is_late = time.monotonic() >= deadline
            if unconfirmed and is_late:
                raise unconfirmed
            members.judge(self._errors, is_late, is_read=not self._is_for_signing)
            members.pause(self._errors, deadline)
            scale *= 2

    # --- What the answers are worth ---

    def _is_complete(self) -> bool:
        """Returns whether no further answer is worth waiting for."""
        return self._is_attested() and len(self._answers) >= self._answers_min()

    def _is_attested(self) -> bool:
        return self._count.confirmed >= self._count.quorum and self._has_fresh_answer()

    def _answers_min(self) -> int:
        """Returns how many members to wait for, whatever the attestations say.

        The committee may have grown. A faulty founder of a ledger that began with one member could
        otherwise attest the first view all by itself.
        """
        needed = min(self._confirming(), len(self._members.order))
        return needed if needed > self._count.quorum else 1

    def _confirming(self) -> int:
        """Returns f + 1, but at least two, because a single member may hide a larger committee."""
        return max(self._faults(), 1) + 1

    def _serving(self) -> int:
        """Returns the number of listed members that have not denied access."""
        denied = sum(isinstance(error, AccessError) for error in self._errors.values())
        return len(self._members.order) - denied

    def _unconfirmed(self, newest: T) -> Unreachable:
        shortfall = f"only {self._count.confirmed} of the {self._count.quorum} needed"
        if self._is_for_signing:
            what = f"the newest state was not confirmed within {self._members.timeout} s"
            why = f"too few members responded to confirm it ({shortfall})"
            each = "".join(f"; {member.host}: {error}" for member, error in self._errors.items())
            return Unreachable(f"{what}, so nothing was sent: {why}{each}")

        age = duration((datetime.now(UTC) - newest.time).total_seconds())
        proved = f"the newest proved state is block {newest.height}, made {age} ago"
        return NotCurrent(f"{shortfall}; {proved}", newest.height)

    def _raise_if_outvoted(self) -> None:
        """Raises if a correct member has refused the read, and the answers do not outweigh that."""
        has_few = len(self._answers) <= self._faults()
        is_outvoted = (self._may_be_absent and has_few) or not self._has_fresh_answer()
        if is_outvoted and (withheld := self._withheld()):
            raise withheld
        # An unconfirmed answer may show a closed key before it got its last value.
        if has_few and (closed := self._closed()):
            raise closed

    def _faults(self) -> int:
        # Each verified response may reveal a newer and larger committee.
        return self._members.faults(self._genesis.seats)

    def _withheld(self) -> AccessError | None:
        """Returns the error to raise if at least one correct member has withheld its proof."""
        errors = [it for it in self._errors.values() if isinstance(it, AccessError)]
        errors = [it for it in errors if it.code == "proof_withheld"]
        is_certain = len(errors) >= self._members.convincing(self._genesis.seats)
        return denial(errors) if is_certain else None

    def _closed(self) -> Refused | None:
        """Returns the error to raise if at least one correct member says that the key is closed."""
        errors = [it for it in self._errors.values() if isinstance(it, Refused)]
        errors = [it for it in errors if it.code == "closed"]
        return errors[0] if len(errors) >= self._members.convincing(self._genesis.seats) else None

    def _has_fresh_answer(self) -> bool:
        return any(answer.height >= self._floor for answer in self._answers.values())

    def _newest_member(self) -> Member:
        return max(self._answers, key=lambda member: self._answers[member].height)

    # --- Whom to ask, and for how long ---

    def _ask(self, seconds: float, scale: float) -> None:
        """Runs one round. `scale` stretches the patience, so that slow members get their turn."""
        tally = Tally(self._genesis)
        self._count = Count(0, self._genesis.seats)
        self._answers.clear()
        # The class is looked up only now, because gevent may replace it after the import.
        results: queue.SimpleQueue[tuple[Member, Answer[T] | BaseException]] = queue.SimpleQueue()
        order = self._members.order
        unasked = [it for it in order if not isinstance(self._errors.get(it), AccessError)]
        waiting: list[Member] = []
        asked_at: dict[Member, float] = {}
        # The members that were asked without `relay`, and those whose answers added no seat.
        direct: set[Member] = set()
        useless: set[Member] = set()

        def fetch(member: Member, relay: bool) -> None:
            try:
                results.put((member, self._fetch(member, seconds, tally, relay)))
            except (Exception, Cancelled) as error:
                results.put((member, error))

        def ask(member: Member, *, relay: bool) -> None:
            waiting.append(member)
            if not relay:
                direct.add(member)
                asked_at[member] = time.monotonic()
            # The context carries the scope through which this read can be cancelled.
            run = copy_context().run
            threading.Thread(target=run, args=(fetch, member, relay), daemon=True).start()

        start = time.monotonic()
        end = start + seconds
        first_took = 0.0
        hedges = 0
        while not self._is_complete() and (now := time.monotonic()) < end:
            if (patience := self._patience(first_took, scale)) is not None:
                end = min(end, now + patience)
            hedges = int((now - start) / GRACE)
            while unasked and len(waiting) < self._requests_wanted(hedges):
                ask(unasked.pop(0), relay=hedges > 0 or not self._is_direct())

            # A member may reach those that this client cannot.
            able = [it for it in self._answers if it in direct]
            if able and not unasked and (hedges or not waiting):
                direct.clear()
                best = max(able, key=lambda it: (it not in useless, self._answers[it].height))
                ask(best, relay=True)
            if not waiting:
                break

            try:
                until = min(end, start + (hedges + 1) * GRACE)
                member, result = results.get(timeout=max(until - now, 0))
            except queue.Empty:
                continue
            waiting.remove(member)
            if isinstance(result, BaseException):
                self._note_failure(member, result)
                continue
            first_took = first_took or time.monotonic() - start
            if not self._note_answer(member, result, tally):
                useless.add(member)

        silent = [member for member in waiting if member not in self._answers]
        for member in silent:
            self._errors.setdefault(member, Unreachable("timed out"))
        # The next read should begin with members that make it current in one round trip.
        for member in useless if self._is_complete() else ():
            self._members.pass_over(member)
        for member in reversed(silent) if hedges else ():
            self._members.pass_over(member)
            # A member that relays waits for others, so its silence is not held against it.
            if member in asked_at and time.monotonic() - asked_at[member] >= GRACE:
                distrust(member)

    def _fetch(self, member: Member, seconds: float, tally: Tally, relay: bool) -> Answer[T]:
        challenge = f"current=true&nonce={tally.nonce}{'&relay=true' if relay else ''}"
        response = ask_without_steps(member, seconds, f"{self._path}&{challenge}")
        proved = self._verify(member, seconds, response)
        attestations = tally.parse(response.get("attestations"))
        # If the proved block has ended its view, the attestations name the next one.
        if tally.lacks_view(attestations):
            with suppress(*FAILURES):
                following = proved.proof["header"]["view"] + 1
                learn_views(member, min(seconds, PATIENCE), self._genesis, following)
        return proved, attestations

    def _note_answer(self, member: Member, answer: Answer[T], tally: Tally) -> bool:
        """Returns whether the answer has added a seat."""
        proved, attestations = answer
        if member not in self._answers or proved.height > self._answers[member].height:
            self._answers[member] = proved
        self._errors.pop(member, None)

        height = self._answers[self._newest_member()].height
        before = tally.count(height)
        tally.add(attestations)
        self._count = tally.count(height)
        return self._count.confirmed > before.confirmed or before.confirmed == before.quorum

    def _note_failure(self, member: Member, error: BaseException) -> None:
        if not isinstance(error, FAILURES):
            raise error
        # A member that fails to relay has still given its own answer.
        if member in self._answers:
            return
        self._errors[member] = error
        self._members.pass_over(member)
        if not self._answers:
            self._members.judge(self._errors, is_late=False)

    def _is_direct(self) -> bool:
        return self._count.quorum <= min(len(self._members.order), DIRECT_QUORUM_MAX)

    def _requests_wanted(self, hedges: int) -> int:
        """Returns how many requests should be under way after so many hedges."""
        missing = max(self._answers_min() - len(self._answers), 1)
        if not self._is_direct():
            # Each of these requests makes a member ask the whole committee.
            return max(missing, 1 << hedges)
        if hedges:
            return len(self._members.order)
        return max(missing, self._count.quorum - self._count.confirmed)

    def _patience(self, first_took: float, scale: float) -> float | None:
        """Returns how much longer to wait, or None if the read cannot do without more answers."""
        if self._withheld() or self._closed():
            return GRACE
        faulty, listed = self._faults(), len(self._members.order)
        # A correct member has denied access, so the others will probably do the same.
        if self._is_for_signing and listed - self._serving() > faulty:
            return scale * GRACE
        if not self._has_fresh_answer() or len(self._answers) < min(faulty + 1, listed - faulty):
            return None
        patience = GRACE if self._is_attested() else scale * ATTEST_PATIENCE
        return max(patience, 4 * first_took)


def is_about_past(proved: Value | Page[Any]) -> bool:
    """Returns whether a query names only moments that its proved state already includes.

    No later block can change such an answer, so it needs no quorum.
    """
    if not isinstance(proved, Page) or proved.query.at is None:
        return False
    return all(
        moment < proved.time if isinstance(moment, datetime) else moment <= proved.height
        for moment in (proved.query.since, proved.query.at)
        if moment is not None
    )


def duration(seconds: float) -> str:
    """Writes a duration in its two largest units, for example `3m 20s`."""
    minutes, seconds = divmod(max(int(seconds), 0), 60)
    hours, minutes = divmod(minutes, 60)
    days, hours = divmod(hours, 24)
    if days:
        return f"{days}d {hours}h"
    if hours:
        return f"{hours}h {minutes}m"
    return f"{minutes}m {seconds}s" if minutes else f"{seconds}s"
