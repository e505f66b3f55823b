"""Sends HTTP requests to the members of a ledger, with failover and retries.

Any single member may be faulty, so a rejection counts only when f + 1 members agree on it, and
every response is limited in size and time. Redirects are not followed, so the client contacts only
the addresses that it was given.
"""

import base64
import random
import ssl
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from http.client import HTTPConnection, HTTPException, HTTPResponse, HTTPSConnection
from typing import TypeVar
from urllib.parse import unquote, urlsplit

from .encoding import parse_json
from .errors import Error, ProofError, Refused, Unreachable, need
from .proofs import MALFORMED, Json, faults

T = TypeVar("T")

ANSWER_BYTES_MAX = 64 << 20
PATIENCE = 2.0
"""The seconds that each member gets in the first round. They double with every round."""
PAUSE = 0.1
"""The minimum number of seconds between two rounds."""
FAILURES = (Error, OSError, HTTPException, *MALFORMED)
"""The exceptions that a member can cause by being down, rejecting a request or lying."""


class Member:
    """One member's address. It may include a path, and a user name and password for a proxy."""

    def __init__(self, url: str, tls: ssl.SSLContext | None) -> None:
        parts = urlsplit(url)
        if parts.scheme not in ("http", "https") or not parts.hostname:
            raise ValueError("a member's address must be http://HOST:PORT or https://HOST/PATH")
        self.host, self.path = parts.netloc.rpartition("@")[2], parts.path.rstrip("/")
        self.tls = (tls or ssl.create_default_context()) if parts.scheme == "https" else None
        self.headers = {"content-type": "application/octet-stream"}
        if parts.username is not None:
            login = unquote(f"{parts.username}:{parts.password or ''}").encode()
            self.headers["authorization"] = f"Basic {base64.b64encode(login).decode()}"

    @contextmanager
    def open(
        self, path: str, seconds: float, method: str = "GET", body: bytes | None = None
    ) -> Iterator[HTTPResponse]:
        line = (
            HTTPSConnection(self.host, timeout=seconds, context=self.tls)
            if self.tls
            else HTTPConnection(self.host, timeout=seconds)
        )
        try:
            line.request(method, self.path + path, body, self.headers)
            with line.getresponse() as response:
                yield response
        finally:
            line.close()

    def ask(
        self, path: str, seconds: float, method: str = "GET", body: bytes | None = None
    ) -> Json:
        """Returns the JSON response. Raises on an error status, unless it comes with a proof."""
        with self.open(path, seconds, method, body) as response:
            answer = read(response, seconds)
        if response.status != 200 and "proof" not in answer:
            raise refusal(answer)
        return answer

    def status(self, chain: bytes, seconds: float) -> Json:
        """Returns the member's status, after checking that it serves the ledger `chain`."""
        status = self.ask("/v1/status", seconds)
        theirs = status["chain"]
        need(theirs == chain.hex(), f"the member serves another ledger, with chain id {theirs}")
        return status


def read(response: HTTPResponse, seconds: float) -> Json:
    until, data = time.monotonic() + seconds, bytearray()
    while piece := response.read1(1 << 16):
        data += piece
        if len(data) > ANSWER_BYTES_MAX or time.monotonic() > until:
            raise Unreachable("the response is too long or too slow")
    try:
        return dict(parse_json(data))
    except ValueError:
        raise Unreachable(f"the response (HTTP {response.status}) is not valid JSON") from None


def refusal(problem: Json) -> Refused:
    status, code, message, advice = (
        problem.get(it) for it in ("status", "code", "message", "help")
    )
    if not (isinstance(status, int) and isinstance(code, str) and isinstance(message, str)):
        raise Unreachable("the error response is malformed")
    refused = Refused(status, code, f"{message}. {advice}" if isinstance(advice, str) else message)
    if isinstance(ms := problem.get("retry_after_ms"), int):
        refused.retry_after = min(max(ms, 0), 5000) / 1000
    return refused


def stays(error: Exception) -> bool:
    """Returns whether an error is permanent, so that asking this member again is pointless."""
    if not isinstance(error, Refused) or error.status >= 500:
        return False
    # A member that lags may have the missing item a moment later.
    return error.status not in (408, 429) and error.code not in ("absent", "not_found")


class Members:
    """The members of one ledger, ordered so that the one that failed last is asked last."""

    def __init__(self, urls: Iterable[str], timeout: float, tls: ssl.SSLContext | None) -> None:
        # An address that is listed twice must not count as two members.
        distinct = dict.fromkeys(url.rstrip("/") for url in urls)
        self.order, self.timeout = [Member(url, tls) for url in distinct], timeout
        if not self.order:
            raise ValueError("give the address of at least one member")
        self.one_correct = faults(len(self.order)) + 1

    def faults(self, seats: int) -> int:
        """Returns f. The known `seats` may be those of an earlier, smaller committee."""
        return faults(max(seats, len(self.order)))

    def prefer(self, member: Member) -> None:
        self.order = sorted(self.order, key=lambda other: other is not member)

    def pass_over(self, member: Member) -> None:
        self.order = sorted(self.order, key=lambda other: other is member)

    def ask(
        self,
        question: Callable[[Member, float], T],
        wanted: int = 1,
        least: int = 1,
        *,
        is_read: bool = False,
        rejections: int = 0,
    ) -> list[T]:
        """Asks the members in turn and returns their responses.

        Returns as soon as `wanted` members have responded, or after a round in which at least
        `least` have. Before the timeout, it takes at least `rejections` members to reject it.
        """
        until, patience = time.monotonic() + self.timeout, PATIENCE
        found: dict[Member, T] = {}
        errors: dict[Member, Exception] = {}
        while True:
            for member in [member for member in self.order if member not in found]:
                if (left := until - time.monotonic()) <= 0:
                    break
                try:
                    found[member] = question(member, min(patience, left))
                    errors.pop(member, None)
                except FAILURES as error:
                    errors[member] = error
                    self.pass_over(member)
                if len(found) >= wanted:
                    return list(found.values())
            if len(found) >= least:
                return list(found.values())
            is_late = time.monotonic() >= until
            refused = sum(isinstance(it, Refused) and stays(it) for it in errors.values())
            if is_late or not 0 < refused < rejections:
                self.judge(errors, is_late, is_read=is_read)
            self.pause(errors, until)
            patience = min(2 * patience, self.timeout)

    def pause(self, errors: dict[Member, Exception], deadline: float) -> None:
        """Sleeps between two rounds, for as long as the members' rejections suggest."""
        asked = (error.retry_after for error in errors.values() if isinstance(error, Refused))
        # Add jitter, so that clients that were rejected together do not retry together.
        pause = max(min(asked, default=0), PAUSE) * random.uniform(1, 1.5)
        time.sleep(max(min(pause, deadline - time.monotonic()), 0))

    def judge(
        self, errors: dict[Member, Exception], is_late: bool, *, is_read: bool = False
    ) -> None:
        """Raises if f + 1 members reject alike, if all members lie, or if the time is up."""
        refusals = [it for it in errors.values() if isinstance(it, Refused) and stays(it)]
        for code, count in Counter(it.code for it in refusals).items():
            if count >= self.one_correct:
                raise next(it for it in refusals if it.code == code)
        lies = [it for it in errors.values() if isinstance(it, ProofError)]
        # A write that timed out may still execute, and only `Unreachable` tells the caller so.
        if len(lies) == len(self.order) or (lies and is_late and is_read):
            raise lies[0]
        if is_late:
            each = "; ".join(f"{member.host}: {error}" for member, error in errors.items())
            raise Unreachable(f"too few members responded within {self.timeout} s ({each})")
