"""Asks the members of a ledger, with failover and retries.

Any single member may be faulty, so a rejection counts only when f + 1 members agree on it. A member
that rejects the credentials is left out for the rest of the call, and the call fails as soon as too
few members are left.
"""

import random
import ssl
import threading
import time
from collections import Counter
from collections.abc import Callable, Generator, Iterable
from contextlib import closing
from functools import partial
from http.client import HTTPException
from typing import TypeVar

from .cancellation import sleep
from .credentials import Address, Credentials
from .errors import AccessError, Error, NotCurrent, ProofError, Refused, Unreachable
from .member import Member
from .nearest import Nearest, distrust
from .parallel import alongside
from .proofs import MALFORMED, faults

T = TypeVar("T")

PATIENCE = 2.0
"""The seconds that each member gets in the first round. They double with every round."""
PAUSE = 0.1
"""The minimum number of seconds between two rounds."""
FAILURES = (Error, OSError, HTTPException, *MALFORMED)
"""The exceptions that a member can cause by being down, rejecting a request or lying."""


class Denials(dict[Member, AccessError]):
    """The members that have rejected the credentials, which a stream does not ask for a while.

    A denial must expire, because a member may only have lagged, and its place may pass to a
    newcomer.
    """

    LIFETIME_SECONDS = 600

    def __init__(self) -> None:
        super().__init__()
        self._times: dict[Member, float] = {}

    def __setitem__(self, member: Member, error: AccessError) -> None:
        self._times[member] = time.monotonic()
        super().__setitem__(member, error)

    def expire(self) -> None:
        for member, since in list(self._times.items()):
            if time.monotonic() - since >= self.LIFETIME_SECONDS:
                del self._times[member]
                self.pop(member, None)


def denial(errors: Iterable[AccessError]) -> AccessError:
    """Combines the errors of several members into one that names each member and cause."""
    errors = list(errors)
    [(code, _)] = Counter(it.code for it in errors).most_common(1)
    return AccessError(code, {url: why for it in errors for url, why in it.causes.items()})


def stays(error: Exception) -> bool:
    """Returns whether an error is permanent, so that asking this member again is pointless."""
    if not isinstance(error, Refused) or error.status >= 500:
        return False
    # A member that lags may have the missing item a moment later.
    return error.status not in (408, 429) and error.code not in ("absent", "not_found")


def lacks_quorum(error: Exception) -> bool:
    """Returns whether a member has refused a read because no quorum confirms its state."""
    return isinstance(error, Refused) and error.code == NotCurrent.code


def ask_together(
    members: list[Member], question: Callable[[Member, float], T], seconds: float
) -> Generator[tuple[Member, Callable[[], T]], None, None]:
    """Yields each member with a function that waits for its answer. Only the first needs no thread.

    Closing the generator cancels the remaining requests.
    """
    first, *others = members
    with alongside(*(partial(question, member, seconds) for member in others)) as futures:
        yield first, partial(question, first, seconds)
        for member, future in zip(others, futures, strict=True):
            yield member, future.result


class Members:
    """The members of one ledger, ordered so that the one that failed last is asked last."""

    def __init__(
        self,
        urls: Iterable[str] | None,
        timeout: float,
        tls: ssl.SSLContext | None,
        credentials: Iterable[Credentials],
    ) -> None:
        known: dict[Address, Credentials] = {}
        for entry in credentials:
            if entry._address in known:
                raise ValueError(f"the credentials list {entry.url} twice")
            known[entry._address] = entry
        # An address that is listed twice must not count as two members.
        distinct: dict[Address, str] = {}
        for url in (it.url for it in known.values()) if urls is None else urls:
            distinct.setdefault(Address.parse(url), url)
        self.order = [Member(url, tls, known.get(it)) for it, url in distinct.items()]
        self.timeout, self._lock = timeout, threading.RLock()
        self.nearest = Nearest()
        if not self.order:
            raise ValueError("give the address of at least one member")

    @property
    def one_correct(self) -> int:
        return faults(len(self.order)) + 1

    def faults(self, seats: int) -> int:
        """Returns f. The known `seats` may be those of an earlier, smaller committee."""
        return faults(max(seats, len(self.order)))

    def convincing(self, seats: int) -> int:
        """Returns f + 1, or the number of members if the client knows fewer."""
        return min(self.faults(seats) + 1, len(self.order))

    def prefer(self, member: Member) -> None:
        with self._lock:
            self.order = sorted(self.order, key=lambda other: other is not member)

    def pass_over(self, member: Member) -> None:
        with self._lock:
            self.order = sorted(self.order, key=lambda other: other is member)

    def replace(self, members: list[Member]) -> None:
        """Changes the list. The members that stay keep their order, and new ones follow them."""
        with self._lock:
            self.order = [it for it in dict.fromkeys(self.order + members) if it in members]

    def submit(self, send: Callable[[Member, float], T], rejections: int) -> T:
        """Like `ask` for one response, but begins with the nearest member."""
        asked: list[Member] = []

        def attempt(member: Member, seconds: float) -> T:
            asked.append(member)
            sent_at = time.monotonic()
            result = send(member, seconds)
            self.nearest.leave_if_slow(member, time.monotonic() - sent_at)
            return result

        [result] = self.ask(attempt, rejections=rejections, sort=self.nearest.sort)
        for member in set(asked) - {asked[-1]}:
            distrust(member)
        return result

    def ask(
        self,
        question: Callable[[Member, float], T],
        wanted: int = 1,
        least: int = 1,
        *,
        is_read: bool = False,
        rejections: int = 0,
        denied: dict[Member, AccessError] | None = None,
        sort: Callable[[list[Member]], list[Member]] = list,
    ) -> list[T]:
        """Asks `wanted` members at once, and others if they fail, and returns their responses.

        Returns as soon as `wanted` members have responded, or after a round in which at least
        `least` have. It takes at least `rejections` members to reject the request, except for a
        read whose time is up.
        `denied` has the members that are known to reject the credentials, and receives new ones.
        """
        until, patience = time.monotonic() + self.timeout, PATIENCE
        found: dict[Member, T] = {}
        denied = {} if denied is None else denied
        errors: dict[Member, Exception] = dict(denied)
        while True:
            for gone in errors.keys() - self.order:
                del errors[gone]
                denied.pop(gone, None)
            unasked = sort([it for it in self.order if it not in found and it not in denied])
            while unasked and (left := until - time.monotonic()) > 0:
                missing = wanted - len(found)
                asked, unasked = unasked[:missing], unasked[missing:]
                with closing(ask_together(asked, question, min(patience, left))) as answers:
                    for member, answer in answers:
                        try:
                            found[member] = answer()
                            errors.pop(member, None)
                        except FAILURES as error:
                            errors[member] = error
                            self.pass_over(member)
                            if isinstance(error, AccessError):
                                denied[member] = error
                                if len(self.order) - len(denied) < least:
                                    unasked.clear()
                                    break
                if len(found) >= wanted:
                    return list(found.values())
            if len(found) >= least:
                return list(found.values())
            self.check_access(errors, least, rejections)
            is_late = time.monotonic() >= until
            needed = 0 if is_late and is_read else rejections
            self.judge(errors, is_late, is_read=is_read, rejections=needed)
            self.pause(errors, until)
            patience = min(2 * patience, self.timeout)

    def pause(self, errors: dict[Member, Exception], deadline: float) -> None:
        """Sleeps between two rounds, for as long as the members' rejections suggest."""
        asked = (error.retry_after for error in errors.values() if isinstance(error, Refused))
        # Add jitter, so that clients that were rejected together do not retry together.
        pause = max(min(asked, default=0), PAUSE) * random.uniform(1, 1.5)
        sleep(max(min(pause, deadline - time.monotonic()), 0))

    def check_access(
        self, errors: dict[Member, Exception], least: int = 1, rejections: int = 0
    ) -> None:
        """Raises if the members that accept the credentials are too few to decide the call."""
        denied = [it for it in errors.values() if isinstance(it, AccessError)]
        left = len(self.order) - len(denied)
        is_stuck = sum(map(stays, errors.values())) == left < max(self.one_correct, rejections)
        # Do not wait for the last f members to come back, because they may all be faulty.
        down = sum(isinstance(it, OSError | HTTPException) for it in errors.values())
        is_hopeless = down == left < self.one_correct
        if denied and (left < least or is_stuck or is_hopeless):
            raise denial(denied)

    def judge(
        self,
        errors: dict[Member, Exception],
        is_late: bool,
        *,
        is_read: bool = False,
        rejections: int = 0,
    ) -> None:
        """Raises if f + 1 members reject alike, if all members lie, or if the time is up."""
        refusals = [it for it in errors.values() if isinstance(it, Refused) and stays(it)]
        for code, count in Counter(it.code for it in refusals).items():
            if count >= max(self.one_correct, rejections):
                raise next(it for it in refusals if it.code == code)
        lies = [it for it in errors.values() if isinstance(it, ProofError)]
        # A write that timed out may still execute, and only `Unreachable` tells the caller so.
        left = len(self.order) - sum(isinstance(it, AccessError) for it in errors.values())
        if len(lies) == len(self.order) or (lies and is_read and (is_late or len(lies) == left)):
            raise lies[0]
        if is_late:
            each = "; ".join(f"{member.host}: {error}" for member, error in errors.items())
            if any(map(lacks_quorum, errors.values())):
                raise NotCurrent(each)
            raise Unreachable(f"too few members responded within {self.timeout} s ({each})")
