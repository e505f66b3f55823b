"""Collects concurrent puts, so that they share their checks, their request and its proof.

There is no timer. A put on an idle client starts at once, and the puts that arrive while the client
checks it form the next round. One round at a time reads the height and the spaces, and the groups
of several rounds are in flight together.

Whoever may see the proof of a put sees its whole group, and a member proves an event to a token for
a prefix only if the whole group is within that prefix. Different calls are therefore signed alone
and sent as a bundle, unless the client has the option `grouping`. Unless that is `any`, a group has
keys of only one directory, which is a key's part up to its last slash.

Invariants:
- A put is checked against spaces that were read after it was queued.
- A round starts only if a caller has asked for one, so that the end of an earlier request does not
  split the puts that are being queued together.
- A put that is cancelled before it is signed is never sent.
- Cancelling a put does not disturb its neighbours. Their requests end when all are cancelled.
"""

import itertools
import os
import secrets
import threading
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Literal, NamedTuple, TypeVar, get_args

from .cancellation import CURRENT, Cancelled, Scope, check
from .disclosure import PRIVATE
from .errors import Error, ProofError, Rejected, Unreachable
from .groups import Submission, own_copy
from .guard import Guard
from .interface import ClientInterface
from .keys import Key, Unsigned
from .operations import encode_put
from .outcome import Outcome
from .results import Result

T = TypeVar("T")
Grouping = Literal["directory", "any"]

GROUP_PUTS_MAX = 256
"""The ledger's limit."""
GROUP_BYTES_MAX = 128 << 10
"""Each proof contains the whole group, so a group is no larger than one operation may be."""
TRANSACTION_OVERHEAD_BYTES, BATCH_OVERHEAD_BYTES = 24, 136
"""What a group adds to each operation, and what a block's batch adds to a group's transactions."""
SIGNED_OVERHEAD_BYTES = 112
"""What signing alone adds to a transaction."""
BUNDLE_PUTS_MAX = 64
"""Members can order one bundle while the client signs the next, so it is smaller than a group."""
GROUPS_MAX = 32
"""The most requests that are in flight. A member accepts 256 connections in total."""
NOT_SENT = "an earlier put has timed out, so nothing was sent"


class Put(NamedTuple):
    number: int
    """Counts the puts in the order of their arrival."""
    operation: bytes
    outcome: Outcome


class Label(NamedTuple):
    """Puts may share a request if they have the same label."""

    signer: Key
    directory: bytes | None
    """Is None for puts that are each signed alone."""
    call: object
    """Stands for one call of `put_many`, and is None for the calls of `put`."""


class Group(NamedTuple):
    label: Label
    puts: list[Put]


def check_grouping(grouping: Grouping | None) -> Grouping | None:
    if grouping is not None and grouping not in get_args(Grouping):
        raise ValueError(f"grouping must be {' or '.join(get_args(Grouping))}, or be left out")
    return grouping


class PutQueue:
    """The waiting puts of one client in one process."""

    def __init__(self, client: ClientInterface) -> None:
        self._client, self.process = client, os.getpid()
        self._lock = threading.RLock()
        self._waiting: dict[Label, deque[Put]] = {}
        self._count = self._in_flight = 0
        self._is_checking = self._is_round_due = False

    def add(self, key: bytes, value: bytes, call: object = None) -> Outcome:
        """Queues a put, which waits at least until `start` is called."""
        client, outcome = self._client, Outcome()
        if key.startswith(PRIVATE):
            outcome.end(None)
            return outcome
        directory = None
        if call or client._grouping:
            directory = b"" if client._grouping == "any" else key[: key.rfind(b"/") + 1]
        label, operation = Label(client._own_key(), directory, call), encode_put(key, value)
        with self._lock:
            self._waiting.setdefault(label, deque()).append(Put(self._count, operation, outcome))
            self._count += 1
        return outcome

    def start(self) -> None:
        """Starts a round for the queued puts, now or as soon as earlier rounds allow it."""
        with self._lock:
            self._is_round_due = True
        self._start_if_due()

    def _start_if_due(self) -> None:
        """Starts the next round, unless one is being checked or too many groups are in flight."""
        with self._lock:
            if self._is_checking or not self._is_round_due:
                return
            groups = self._take()
            self._is_round_due = bool(self._waiting)
            if not groups:
                return
            self._is_checking, count = True, self._count
            self._in_flight += len(groups)
        spawn(partial(self._run, groups, count))

    def _take(self) -> list[Group]:
        batch_bytes = self._client.genesis.parameters["batch_bytes_max"] - BATCH_OVERHEAD_BYTES
        groups: list[Group] = []
        while self._waiting and self._in_flight + len(groups) < GROUPS_MAX:
            label = next(iter(self._waiting))
            waiting, room = self._waiting.pop(label), min(GROUP_BYTES_MAX, batch_bytes)
            puts: list[Put] = []
            most, overhead = GROUP_PUTS_MAX, TRANSACTION_OVERHEAD_BYTES
            if label.directory is None:
                most = BUNDLE_PUTS_MAX
                overhead += SIGNED_OVERHEAD_BYTES
            while waiting and len(puts) < most:
                if waiting[0].outcome.has_ended():
                    waiting.popleft()
                    continue
                room -= len(waiting[0].operation) + overhead
                if puts and room < 0:
                    break
                puts.append(waiting.popleft())
            if waiting:
                # It goes to the back, so that a long call does not hold up the others.
                self._waiting[label] = waiting
            if puts:
                groups.append(Group(label, puts))
        return groups

    def _release(self, groups: int, *, ends_check: bool = False) -> None:
        with self._lock:
            self._in_flight -= groups
            self._is_checking &= not ends_check
        self._start_if_due()

    def _run(self, groups: list[Group], count: int) -> None:
        """Runs a round that began when `count` puts had been queued."""
        puts = [put for group in groups for put in group.puts]
        expiry = serve(puts, lambda: self._check(puts, count))
        self._release(0, ends_check=True)
        for group in groups[1:]:
            spawn(partial(self._send, group, expiry))
        self._send(groups[0], expiry)

    def _check(self, puts: list[Put], count: int) -> int:
        """Ends the puts that may not be signed, and returns the expiry of the others."""
        client, guard = self._client, Guard(self._client)
        try:
            guard.prepare()
            for put in puts:
                try:
                    client._check_size(put.operation)
                    guard.check(put.operation)
                except (Unreachable, ProofError):
                    raise
                except Error as error:
                    put.outcome.end(error)
        except (Unreachable, ProofError) as error:
            # Otherwise each round of a long queue would wait for a timeout of its own.
            self._fail_before(count, error)
            raise
        return client._expiry(guard.height, has_id=False)

    def _fail_before(self, count: int, error: Error) -> None:
        """Fails the waiting puts among the first `count` that were queued."""
        with self._lock:
            late = [it for each in self._waiting.values() for it in each if it.number < count]
        for put in late:
            put.outcome.end(own_copy(error))

    def _send(self, group: Group, expiry: int | None) -> None:
        sequences = memoryview(secrets.token_bytes(8 * len(group.puts))).cast("Q")
        numbered = zip(sequences, group.puts, strict=True)
        puts = {sequence: it for sequence, it in numbered if not it.outcome.has_ended()}
        count = self._count

        def report(sequence: int, outcome: Result | Error) -> None:
            if isinstance(outcome, Result) and outcome.code:
                outcome = Rejected(outcome)
            puts[sequence].outcome.end(outcome)

        submission = Submission(self._client, group.label.signer, report)
        if puts and expiry is not None:
            unsigned = [Unsigned(number, expiry, it.operation) for number, it in puts.items()]
            is_bundle = group.label.directory is None
            serve([*puts.values()], partial(submission.send, unsigned, is_bundle=is_bundle))
        if submission.timeout:
            # The puts that were already waiting then have also used up their time.
            self._fail_before(count, Unreachable(NOT_SENT))
        self._release(1)


@contextmanager
def waiting_for(outcomes: list[Outcome], queue: PutQueue) -> Iterator[list[Outcome]]:
    """Starts queued puts, and cancels them if the caller is cancelled or interrupted."""

    def cancel() -> None:
        for outcome in outcomes:
            outcome.cancel()

    try:
        with (CURRENT.get() or Scope()).calling(cancel):
            check()
            queue.start()
            yield outcomes
    finally:
        cancel()


def serve(puts: list[Put], work: Callable[[], T]) -> T | None:
    """Runs `work` for as long as one of `puts` has not ended. If it fails, they all do."""
    scope, ended = Scope(), itertools.count(1)

    def on_end() -> None:
        if next(ended) == len(puts):
            scope.cancel()

    for put in puts:
        put.outcome.on_end(on_end)
    try:
        with suppress(Cancelled), scope.entered():
            return work()
    except Exception as error:
        for put in puts:
            put.outcome.end(own_copy(error) if isinstance(error, Error) else error)
    return None


def spawn(work: Callable[[], None]) -> None:
    try:
        threading.Thread(target=work, name="consortium", daemon=True).start()
    except RuntimeError:
        # The system has no thread left, but the puts must still end.
        work()
