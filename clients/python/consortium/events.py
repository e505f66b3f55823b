"""Follows the ledger's event stream, and moves to another member if one fails or lies.

Members send server-sent events (see docs/use/http.md). Every event is verified before it is
delivered, and sequences must be consecutive, so nothing can be invented, changed or left out of an
unfiltered stream. In a filtered stream a member can still skip an event that matches.
"""

import time
from collections.abc import Generator, Iterator
from http.client import HTTPResponse
from typing import Self
from urllib.parse import urlencode

from .encoding import parse_json
from .errors import ProofError, Unreachable, need
from .event_proofs import Event, EventVerifier, read_claim
from .members import FAILURES, PAUSE, Member, Members, read, refusal
from .proofs import MALFORMED, Genesis

EVENT_BYTES_MAX = 8 << 20
PASSED_MAX = 1 << 20
"""The most events that one message may skip. A member skips at most one block at a time."""
SILENCE = 12.0
"""Seconds after which a silent stream is considered dead. Members send a keep-alive every 10."""

Message = dict[bytes, bytes]
"""The fields of a server-sent event. A keep-alive has one field with an empty name."""


class Events:
    """An iterator over verified events, without gaps or repeats. Use `with` to close it.

    `position` is the sequence at which to resume. It also advances over events that the filter
    skips. After `Unreachable` or `ProofError`, the next call tries again from there.
    """

    def __init__(
        self,
        members: Members,
        genesis: Genesis,
        start: int,
        end: int | None,
        prefix: bytes,
        signer: str | None,
    ) -> None:
        self._members, self._chain, self.position, self._end = members, genesis.chain, start, end
        self._filter = {"encoding": "hex", "prefix": prefix.hex()} if prefix else {}
        if signer is not None:
            self._filter["signer"] = signer
        self._genesis = genesis
        self._verifier = EventVerifier(members, genesis, prefix, signer)
        self._steps: Generator[Event | None, None, None] | None = None

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Event:
        while self._end is None or self.position < self._end:
            if self._steps is None:
                # One member must not end the stream while another one restarts.
                faults = max(self._members.faults(self._genesis.seats), 1)
                rejections = min(faults + 1, len(self._members.order))
                [self._steps] = self._members.ask(self._open, is_read=True, rejections=rejections)
            try:
                if event := next(self._steps):
                    return event
            except (StopIteration, *FAILURES):
                self.close()
                self._members.pass_over(self._member)
                time.sleep(PAUSE)
        self.close()
        raise StopIteration

    def close(self) -> None:
        """Closes the connection. Iterating again opens a new one."""
        if self._steps is not None:
            self._steps.close()
        self._steps = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _open(self, member: Member, seconds: float) -> Generator[Event | None, None, None]:
        """Opens a stream, and waits until it has made verified progress or shown to be idle."""
        member.status(self._chain, seconds)
        steps = self._read(member)
        next(steps)
        self._member = member
        return steps

    def _read(self, member: Member) -> Generator[Event | None, None, None]:
        """Yields None once the stream works, and then its events, or None for skipped ones."""
        path = f"/v1/events?{urlencode({'from': self.position} | self._filter)}"
        with member.open(path, SILENCE) as response:
            if response.status != 200:
                raise refusal(read(response, SILENCE))
            is_first = True
            for batch in batches(response):
                try:
                    for event, after in self._verified(member, batch):
                        if is_first:
                            yield None
                        self.position, is_first = after, False
                        yield event
                except MALFORMED as error:
                    raise ProofError(f"event {self.position} is malformed: {error!r}") from None
                for message in batch:
                    if message.get(b"event") == b"error":
                        raise refusal(parse_json(message[b"data"]))
                    if b"" in message:
                        # An idle member may be cut off from the others, so try the next one.
                        yield None
                        return
        raise Unreachable("the stream ended")

    def _verified(self, member: Member, batch: list[Message]) -> Iterator[tuple[Event | None, int]]:
        """Yields the events of `batch`, each with the position after it."""
        claims, due = [], self.position
        for message in batch:
            if message.get(b"event") == b"error" or b"" in message:
                break
            if b"data" in message:
                claims.append(read_claim(parse_json(message[b"data"])))
                need(claims[-1].sequence == due, f"the member left out event {due}")
                due += 1
            else:
                last = int(message[b"id"])
                is_allowed = self._filter and 0 <= last - due < PASSED_MAX
                need(is_allowed, f"the member left out event {due}")
                due = last + 1
        for event in self._verifier.verify(member, claims):
            is_wanted = self._end is None or event.sequence < self._end
            yield (event, event.sequence + 1) if is_wanted else (None, event.sequence)
        if self.position < due:
            self._verifier.verify_exists(member, due - 1)
            yield None, due


def batches(response: HTTPResponse) -> Iterator[list[Message]]:
    """Yields the messages that arrive together, so that one proof can cover all of them."""
    held, deadline = b"", time.monotonic() + SILENCE
    while len(held) <= EVENT_BYTES_MAX and time.monotonic() < deadline:
        piece = response.read1(1 << 16)
        if not piece:
            return
        *whole, held = (held + piece).split(b"\n\n")
        lines = ([line.partition(b":") for line in text.split(b"\n") if line] for text in whole)
        messages = ({name: value.strip() for name, _, value in fields} for fields in lines)
        if batch := [it for it in messages if it.keys() & {b"", b"id", b"data"}]:
            yield batch
            deadline = time.monotonic() + SILENCE
