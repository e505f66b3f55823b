"""A verified feed of what has really changed in a ledger. See docs/use/changes.md.

Invariants:
- The feed reads all events and filters them itself, because a member can omit events from a
  filtered stream.
- Nothing that a writer stores ends the feed. Only a failed request does, and it loses no change.
"""

import re
import threading
from collections import deque
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Self

from .agreement import agreed
from .cancellation import Cancelled, Scope
from .disclosure import SEALED_STAND_IN
from .effects import Change, effects, may_match, reload
from .errors import Error, Refused
from .event_proofs import Event
from .events import Events
from .interface import ClientInterface
from .member import Member
from .opening import Opener
from .terms import Step

POSITION = re.compile(r"([0-9]{1,20})(?:\.([0-9]{1,9})(r?)@([0-9a-f]{8}))?")


@dataclass(frozen=True)
class Position:
    sequence: int
    index: int
    """How many changes of that transaction have been passed, including those outside the prefix."""
    is_removing: bool
    """Whether the feed has yet to report the end of a removal."""
    ledger: str
    """The start of the chain id, because a restored ledger numbers its transactions from 0."""

    @classmethod
    def parse(cls, start: int | str, chain: bytes) -> Self:
        found, ledger = POSITION.fullmatch(str(start).strip()), chain[:4].hex()
        if not found:
            raise ValueError("start must be a sequence number, or the position of a change")
        if found[4] not in (None, ledger):
            advice = "list the keys again and follow from that listing"
            raise Error(f"the position belongs to another ledger, so {advice}")
        return cls(int(found[1]), int(found[2] or 0), bool(found[3]), ledger)

    def __str__(self) -> str:
        return f"{self.sequence}.{self.index}{'r' if self.is_removing else ''}@{self.ledger}"


class Feed:
    """An iterator over the changes under a prefix. Use `with` to close it.

    After an exception, the next call tries again from `position`.
    """

    def __init__(
        self, client: ClientInterface, start: int | str, end: int | None, prefix: bytes
    ) -> None:
        if client.genesis.parameters["application"] not in ("kv", "records"):
            raise Error("only records and kv have a feed of changes")
        self._client, self._opener, self._prefix = client, Opener(client), prefix
        self._position = Position.parse(start, client.genesis.chain)
        first = self._position.sequence
        self._events = Events(
            client._members, client.genesis, first, end, b"", None, show=self._take
        )
        self._ready: deque[tuple[Change, Position]] = deque()
        # The height at which the members last reported on their removals.
        self._removals_height = 0
        self._reading = threading.Lock()

    @property
    def position(self) -> str:
        """Where to resume. It also advances over transactions that change nothing of interest."""
        return str(self._position)

    def close(self) -> None:
        """Closes the connection, and ends a wait in another thread. Iterating again reconnects."""
        self._events.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Change:
        if change := self._next(self._scope):
            return change
        raise StopIteration

    @property
    def _scope(self) -> Scope:
        return self._events._scope

    def _next(self, scope: Scope) -> Change | None:
        """Returns the next change, or None at the end or as soon as `scope` is cancelled."""
        with self._reading:
            try:
                if not self._ready:
                    self._events._next(scope)
            except Refused as refusal:
                if refusal.code != "pruned":
                    raise
                with suppress(Cancelled), scope.entered():
                    self._skip_pruned(refusal)
            if not self._ready:
                return None
            change, self._position = self._ready.popleft()
            return replace(change, position=self.position, is_last=not self._ready)

    def _take(self, event: Event) -> Event | None:
        """Queues the changes of `event`, and returns it if there are any."""
        assert event.time, "a verified event has the time of its block"
        base = Change(
            kind="put",
            client=event.client,
            signers=(event.signer,) if event.signer else (),
            sequence=event.sequence,
            height=event.height,
            time=event.time,
        )
        changes = effects(event, base, self._prefix, self._opener.reader)
        self._queue(base, changes, event.sequence + 1)
        return event if self._ready else None

    def _skip_pruned(self, pruned: Refused) -> None:
        """Moves to the newest certified state."""
        state, sequence = self._client._stored_value(b"\0"), self._position.sequence
        size = state.proof["header"]["receipts"]["size"] if state.proof else 0
        if size <= sequence:
            raise pruned
        base = Change(kind="reload", sequence=sequence, height=state.height, time=state.time)
        self._queue(base, reload(base, "pruned", self._prefix), size)
        self._events.position = size

    def _queue(self, base: Change, changes: list[Change], sequence: int) -> None:
        """Queues the changes that the follower wants and has not had. `sequence` follows them."""
        before, height = self._position, self._removals_height
        is_removing, cause = before.is_removing, changes[-1].cause if changes else None
        # Decrypting, and the follower's own reads, must not use an older state.
        self._client._saw(base.height)
        if cause not in (None, "grant") or (is_removing and base.height > height):
            is_removing, height = self._removals(base.height)
            if before.is_removing and not is_removing:
                changes = [it for it in changes if not it.cause]
                changes += reload(base, cause or "removal", self._prefix)
        ready = []
        for index, change in enumerate(changes, 1):
            # A reload is always the last change, so no position inside the transaction follows it.
            if change.cause:
                ready.append((replace(change, height=max(change.height, height)), before))
            elif index > before.index and (selected := self._select(change)):
                ready.append((selected, replace(before, index=index)))
        after = Position(sequence, 0, is_removing, before.ledger)
        if ready:
            ready[-1] = ready[-1][0], after
        else:
            self._position = after
        self._ready, self._removals_height = deque(ready), height

    def _select(self, change: Change) -> Change | None:
        """Decrypts `change`, and returns it unless it is known to be outside the prefix."""
        if change.key and not may_match(change.key, self._prefix):
            return None
        if self._opener.is_needed(change.key):
            # A forgettable value is not copied, and neither is its hidden name, which could
            # therefore be under any prefix.
            if change.kind == "forget":
                return change
            if sealed := SEALED_STAND_IN.fullmatch(change.value or b""):
                return replace(change, value=sealed[1])
            writer = change.client or "", next(iter(change.signers), None)
            stored = Step(change.key, change.value)
            step, problem = self._opener.change(stored, *writer, change.height)
            if not step:
                return None
            kind = "unreadable" if problem else change.kind
            change = replace(change, kind=kind, key=step.key, value=step.value, problem=problem)
        return change if not change.key or change.key.startswith(self._prefix) else None

    def _removals(self, floor: int) -> tuple[bool, int]:
        """Returns whether a removal is in progress at a height from `floor` on, and that height.

        No proof shows this, so f + 1 members must agree.
        """

        def ask(member: Member, seconds: float) -> tuple[bool, int]:
            usage = member.ask("/v1/usage", seconds)
            return usage["removals"] != 0, usage["height"]

        members, seats = self._client._members, self._client.genesis.seats
        is_removing, height = agreed(members, members.convincing(seats), floor, ask)
        if members.convincing(seats) > members.faults(seats) > 0:
            self._client._saw(height)
        return is_removing, height
