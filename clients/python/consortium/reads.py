"""Chooses the newest of several members' verified responses.

A proof shows that a value was in the ledger at some height, but not that it is still there. A
member that is faulty or cut off can therefore serve an old value with a valid proof. Among f + 1
members at least one is correct, so a read asks that many and takes the greatest height. If fewer
respond, the read still succeeds, but warns how old its result is.
"""

import threading
import time
import warnings
from collections.abc import Callable
from contextlib import suppress
from contextvars import copy_context
from datetime import UTC, datetime
from queue import Empty, SimpleQueue
from typing import Generic, Protocol, TypeVar

from .cancellation import Cancelled
from .errors import AccessError, Refused, StaleWarning, Unreachable
from .member import Member
from .members import FAILURES, PATIENCE, Members, denial
from .proofs import Genesis

READ_PATIENCE = 5.0
"""Seconds that slow members get in the first round, so that a fast liar cannot outrun them."""
GRACE = 0.35
"""Seconds of silence after which a member is presumed down, if the read can do without it."""


class Certified(Protocol):
    @property
    def height(self) -> int: ...

    @property
    def time(self) -> datetime: ...


T = TypeVar("T", bound=Certified)


class Read(Generic[T]):
    """One read. `prove` fetches a member's response and verifies it.

    If `may_be_absent`, members withhold their proof because the key is absent. If f + 1 of them do,
    a value that fewer members prove is probably an old one, so it is not returned.
    """

    def __init__(
        self,
        members: Members,
        genesis: Genesis,
        prove: Callable[[Member, float], T],
        floor: int,
        may_be_absent: bool,
    ) -> None:
        self._members, self._genesis, self._prove, self._floor = members, genesis, prove, floor
        self._may_be_absent = may_be_absent
        self._answers: dict[Member, T] = {}
        self._errors: dict[Member, Exception] = {}

    def newest(self) -> T:
        """Returns the newest response, which is never from below the height `floor`."""
        newest = self._collect(1)
        self._warn_if_stale()
        return newest

    def present(self) -> T | None:
        """Like `newest`, but returns None unless f + 1 members, or all that are listed, respond."""
        newest = self._collect(self._members.convincing(self._genesis.seats))
        if len(self._answers) < self._members.convincing(self._genesis.seats):
            return None
        self._warn_if_stale()
        return newest

    def _collect(self, least: int) -> T:
        """Gives up as soon as fewer than `least` members accept the credentials."""
        members = self._members
        deadline, patience = time.monotonic() + members.timeout, READ_PATIENCE
        while True:
            self._ask(min(patience, max(deadline - time.monotonic(), GRACE)))
            is_outvoted = self._may_be_absent and len(self._answers) <= self._faults()
            if (withheld := self._withheld()) and (is_outvoted or not self._has_fresh_answer()):
                raise withheld
            # An unconfirmed answer may show a closed key before it got its last value.
            if (closed := self._closed()) and not self.is_confirmed():
                raise closed
            if self._has_fresh_answer():
                return max(self._answers.values(), key=lambda answer: answer.height)
            for member, answer in self._answers.items():
                why = f"the member is at height {answer.height}, behind {self._floor}"
                self._errors[member] = Unreachable(why)
            self._answers.clear()
            members.check_access(self._errors, least)
            members.judge(self._errors, time.monotonic() >= deadline, is_read=True)
            members.pause(self._errors, deadline)
            patience *= 2

    def is_confirmed(self) -> bool:
        """Returns whether so many members have answered that one of them is correct."""
        return len(self._answers) > self._faults()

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

    def _ask(self, seconds: float) -> None:
        """Asks f + 1 members at once, and further ones if those fail, lag or are silent."""
        results: SimpleQueue[tuple[Member, T | BaseException]] = SimpleQueue()

        def ask_one(member: Member) -> None:
            try:
                results.put((member, self._prove(member, seconds)))
            except (Exception, Cancelled) as error:
                results.put((member, error))

        order, listed = self._members.order, len(self._members.order)
        unasked = [it for it in order if not isinstance(self._errors.get(it), AccessError)]
        waiting: list[Member] = []
        start, first_took = time.monotonic(), 0.0
        end = start + seconds
        while True:
            now, count, faults = time.monotonic(), len(self._answers), self._faults()
            # Even a committee that tolerates no fault can have a member that lags.
            wanted, is_fresh = min(max(faults + 1, 2), listed), self._has_fresh_answer()
            if is_fresh and count >= wanted:
                return
            if self._withheld() or self._closed():
                end = min(end, now + GRACE)
            limit = end
            if is_fresh and count >= min(faults + 1, listed - faults):
                limit = min(end, start + first_took + max(GRACE, 4 * first_took))
            if now >= limit or not (waiting or unasked):
                break
            while unasked and (len(waiting) < max(wanted - count, 1) or now >= start + GRACE):
                waiting.append(unasked.pop(0))
                # The context carries the scope through which this read can be cancelled.
                run = copy_context().run
                threading.Thread(target=run, args=(ask_one, waiting[-1]), daemon=True).start()
            try:
                until = min(limit, start + GRACE) if unasked else limit
                member, result = results.get(timeout=max(until - now, 0))
            except Empty:
                continue
            waiting.remove(member)
            if isinstance(result, FAILURES):
                self._errors[member] = result
                self._members.pass_over(member)
                if not self._answers:
                    self._members.judge(self._errors, is_late=False)
            elif isinstance(result, BaseException):
                raise result
            else:
                self._answers[member] = result
                self._errors.pop(member, None)
                self._members.prefer(member)
                first_took = first_took or time.monotonic() - start
        for member in waiting:
            self._errors.setdefault(member, Unreachable("timed out"))

    def _warn_if_stale(self) -> None:
        # Even in a committee that tolerates no fault, one member can be cut off.
        count, faults = len(self._answers), max(self._faults(), 1)
        if count > faults:
            return
        member, newest = max(self._answers.items(), key=lambda pair: pair[1].height)
        if len(self._members.order) > faults:
            why = f"only {count} of the {faults + 1} members needed to confirm it responded"
        elif has_quorum(member):
            return
        else:
            why = "the member has lost contact with a quorum"
        age = duration((datetime.now(UTC) - newest.time).total_seconds())
        made = f"it is from block {newest.height}, made {age} ago"
        # The level points at the caller of `Client.get`.
        warnings.warn(f"this answer may be out of date: {made}, and {why}", StaleWarning, 5)


def has_quorum(member: Member) -> bool:
    """Returns whether a member reports that it is in contact with a quorum and has caught up."""
    with suppress(*FAILURES):
        with member.open("/readyz", PATIENCE) as response:
            if response.status == 503:
                return False
        status = member.ask("/v1/status", PATIENCE)
        views = status["views"]
        return bool(views["condition"] == "live" and views["reachable"] >= status["quorum"])
    return False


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
