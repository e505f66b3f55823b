"""Follows the ledger's event stream, and moves to another member if one fails or lies.

Members send server-sent events (see docs/use/http.md). Every event is verified before it is
delivered, and sequences must be consecutive, so nothing can be invented, changed or left out of an
unfiltered stream. In a filtered stream a member can still skip an event that matches.
"""

import threading
from collections.abc import Callable, Generator, Iterator
from typing import Self
from urllib.parse import urlencode

from .cancellation import Cancelled, Scope, sleep
from .encoding import parse_json
from .errors import AccessError, ProofError, Unreachable, need
from .event_proofs import Event, EventVerifier, read_claim
from .event_stream import SILENCE, Message, batches
from .member import Member, read
from .members import FAILURES, PATIENCE, PAUSE, Denials, Members
from .proofs import MALFORMED, Genesis

PASSED_MAX = 1 << 20
"""The most events that one message may skip. A member skips at most one block at a time."""


class Events:
    """An iterator over verified events, without gaps or repeats. Use `with` to close it.

    `position` is the sequence at which to resume. It also advances over events that the filter
    skips. After an exception, the next call tries again from there.
    """

    def __init__(
        self,
        members: Members,
        genesis: Genesis,
        start: int,
        end: int | None,
        prefix: bytes,
        signer: str | None,
        party: str | None = None,
        show: Callable[[Event], Event | None] = lambda event: event,
    ) -> None:
        self._members, self._chain, self.position, self._end = members, genesis.chain, start, end
        self._filter = {"encoding": "hex", "prefix": prefix.hex()} if prefix else {}
        if signer is not None:
            self._filter["signer"] = signer
        if party is not None:
            self._filter["party"] = party
        self._genesis, self._show = genesis, show
        self._verifier = EventVerifier(members, genesis, prefix, signer)
        self._steps: Generator[Event | None, None, None] | None = None
        self._denied = Denials()
        # Closing cancels the scope and replaces it. A connection belongs to the scope that made it.
        self._scope = self._connected_in = Scope()
        self._reading = threading.Lock()

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Event:
        if event := self._next(self._scope):
            return event
        raise StopIteration

    def _next(self, scope: Scope) -> Event | None:
        """Returns the next event, or None at the end or as soon as `scope` is cancelled."""
        with self._reading, scope.entered():
            if scope is not self._connected_in:
                self._disconnect()
                self._connected_in = scope
            try:
                return self._follow()
            except Cancelled:
                self._disconnect()
                return None
            except AccessError:
                self._denied.clear()
                raise

    def _follow(self) -> Event | None:
        while self._end is None or self.position < self._end:
            if self._steps is None:
                # One member must not end the stream while another one restarts.
                faults = max(self._members.faults(self._genesis.seats), 1)
                rejections = min(faults + 1, len(self._members.order))
                self._denied.expire()
                [self._steps] = self._members.ask(
                    self._open, is_read=True, rejections=rejections, denied=self._denied
                )
            try:
                event = next(self._steps)
            except (StopIteration, *FAILURES) as error:
                self._disconnect()
                self._members.pass_over(self._member)
                if isinstance(error, AccessError):
                    self._denied[self._member] = error
                sleep(PAUSE)
            else:
                if shown := event and self._shown(event):
                    return shown
        self._disconnect()
        return None

    def _shown(self, event: Event) -> Event | None:
        try:
            return self._show(event)
        except BaseException:
            # Opening an event takes requests of its own. If they fail, it must not be lost.
            self._disconnect()
            self.position = event.sequence
            raise

    def close(self) -> None:
        """Closes the connection, and ends a wait in another thread. Iterating again reconnects."""
        scope, self._scope = self._scope, Scope()
        scope.cancel()
        if self._reading.acquire(blocking=False):
            try:
                self._disconnect()
            finally:
                self._reading.release()

    def _disconnect(self) -> None:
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
                raise member.refusal(read(response, SILENCE))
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
                        raise member.refusal(parse_json(message[b"data"]))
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
                if not self._filter:
                    require_full_read(member)
                is_allowed = self._filter and 0 <= last - due < PASSED_MAX
                need(is_allowed, f"the member left out event {due}")
                due = last + 1
        for event in self._verifier.verify(member, claims):
            is_wanted = self._end is None or event.sequence < self._end
            yield (event, event.sequence + 1) if is_wanted else (None, event.sequence)
        if self.position < due:
            self._verifier.verify_exists(member, due - 1)
            yield None, due


def require_full_read(member: Member) -> None:
    """Raises `AccessError` if the token's scope explains why a member skips events."""
    try:
        member.ask("/v1/membership", PATIENCE)
    except AccessError as error:
        if error.code != "forbidden":
            raise
        why = "following all events needs the scope `read`; with `read:PREFIX`, pass prefix="
        raise AccessError(error.code, {member.url: why}) from None
    except FAILURES:
        pass
