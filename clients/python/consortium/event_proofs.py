"""Verifies the events that a member streams before the client delivers them.

A streamed event is only a claim. Its receipt in the certified receipt log binds its position, its
client key, its operation and its result, and the chain of headers binds its time. A few details are
in no proof: the signer's name, and the JSON form of an operation that this client cannot decode.
Those are compared with the blocks of other members, called witnesses here.
"""

import json
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any, TypeVar

from .answers import Unreadable
from .cancellation import sleep
from .crypto import digest
from .encoding import decode, fixed, parse_json, time_of, u
from .errors import AccessError, Refused, Unreachable, need
from .event_stream import batches
from .member import Member, read
from .members import FAILURES, PATIENCE, PAUSE, Denials, Members, denial
from .operations import Operation, keys_of, read_operation, to_json
from .proofs import Genesis, Json, linked_headers, read_group
from .receipt_log import RECEIPT, check_receipts
from .results import CODES
from .view_chain import learn_views

T = TypeVar("T")

CLAIMS_MAX = 256
"""The most events that one request to `/v1/receipts` may name."""
PROOF_PATIENCE = 12.0
"""Seconds to wait for a proof. The member itself waits up to 5 for the block's certificate."""
WITNESS_PATIENCE = 5.0
"""Seconds to wait until the witnesses have executed what a member has skipped."""
WITNESS_REST = 10.0
"""Seconds for which a witness that failed is left out, so that it does not delay every event."""
NAME_SECONDS = 60
"""Seconds of block time for which a confirmed signer name is not compared again."""
CACHE_MAX = 4096
"""The most names that are cached. A full cache is emptied."""
INVALID = 256
"""The result code of an operation that was ordered although it is invalid, from format 3."""
LEDGER_FIELDS = {"ledger", "bytes", "name", "client", "moved", "member", "accusers"}
"""The fields of the ledger's own operations. Any other could pass for an application's write."""


@dataclass(frozen=True)
class AgreementStep:
    """What an event has done to an agreement."""

    id: str
    step: str
    """`proposed`, `accepted`, `executed` or `rejected`."""
    signers: tuple[str, ...] = ()
    """For `executed`, the proposer followed by those who accepted."""


@dataclass(frozen=True)
class Event:
    """An executed transaction that has been verified against the ledger."""

    sequence: int
    height: int
    time: datetime | None
    """The time of its block."""
    client: str
    client_sequence: int
    signer: str | None
    """The name of the key `client`. No proof covers it, so it is compared with other members."""
    operation: Any
    """The operation in the application's JSON, for example {"put": {"key": "a", "value": "b"}}."""
    code: int
    """0 if the transaction succeeded. Otherwise it changed nothing."""
    value: bytes

    @property
    def agreement(self) -> AgreementStep | None:
        """What it did to an agreement. If it executed one, `operation` is the agreed `transact`."""
        return None

    @property
    def unreadable(self) -> tuple[Unreadable, ...]:
        """The confidential changes that did not open. `operation` has them as they are stored."""
        return ()


@dataclass(frozen=True)
class Receipt:
    """What a proof shows about one executed transaction."""

    sequence: int
    height: int
    client: str
    client_sequence: int
    outcome: bytes
    """The digest of the result."""
    operation: bytes
    time: datetime


def read_claim(told: Json) -> Event:
    """Parses the data of a stream message."""
    when = datetime.fromisoformat(told["time"]) if told.get("time") else None
    result, signer = told["result"], told.get("signer")
    numbers = told["sequence"], told["height"], told["client_sequence"], result["code"]
    is_typed = all(type(it) is int for it in numbers) and isinstance(signer, str | None)
    need(is_typed, "an event has a field of the wrong type")
    who = told["client"], told["client_sequence"], signer
    what = told["operation"], result["code"], decode(result["value"], result["encoding"])
    return Event(told["sequence"], told["height"], when, *who, *what)


class EventVerifier:
    """Verifies the events of one stream, which may be filtered by `prefix` and `signer`."""

    def __init__(
        self, members: Members, genesis: Genesis, prefix: bytes, signer: str | None
    ) -> None:
        self._members, self._genesis, self._prefix, self._signer = members, genesis, prefix, signer
        self._application = genesis.parameters["application"]
        self._witnesses = Witnesses(members, genesis)
        self._names: dict[str, Event] = {}
        # The number of events that a certified header has shown to exist.
        self._size = 0
        # The members that withhold the receipts of skipped events.
        self._withholding: set[Member] = set()

    def verify(self, member: Member, claims: list[Event]) -> Iterator[Event]:
        """Yields `claims` one by one, and raises at the first that cannot be verified."""
        while claims:
            try:
                receipts = self._receipts(member, [it.sequence for it in claims[:CLAIMS_MAX]])
            except Refused as refusal:
                if refusal.code == "pruned":
                    raise
                why = f"the member cannot prove event {claims[0].sequence}: {refusal}"
                raise Unreachable(why) from refusal
            for claim, receipt in zip(claims, receipts, strict=False):
                yield self._compare(member, claim, receipt)
            claims = claims[len(receipts) :]

    def verify_exists(self, member: Member, sequence: int) -> None:
        """Checks that an event exists, so that a member cannot skip a reader into the future."""
        try:
            if sequence >= self._size and member not in self._withholding:
                self._receipts(member, [sequence])
        except AccessError as error:
            if error.code == "unauthenticated" or not member.has_credentials:
                raise
            # The receipt of a skipped event is usually outside a narrow scope.
            self._withholding.add(member)
        is_unproved = sequence >= self._size and member in self._withholding
        if is_unproved and not eventually(lambda: self._witnesses.have(member, sequence)):
            raise Unreachable(f"the member skipped to event {sequence}, which the others lack")

    def _receipts(self, member: Member, sequences: list[int]) -> list[Receipt]:
        """Fetches and verifies the receipts of a non-empty prefix of `sequences`."""
        proof = member.ask(f"/v1/receipts?sequences={ranges(sequences)}", PROOF_PATIENCE)
        headers = linked_headers(proof["headers"])
        last = headers[-1]
        learn_views(member, PROOF_PATIENCE, self._genesis, last.view)
        block = {"header": proof["headers"][-1], "certificate": proof["certificate"]}
        self._genesis._certified_without_steps(block)
        written = [fixed(it, RECEIPT.size) for it in proof["receipts"]]
        need(0 < len(written) <= len(sequences), "the proof has the wrong number of receipts")
        check_receipts(last.receipts, sequences[: len(written)], written, proof["path"])
        self._size = max(self._size, last.receipts[0])

        sent = {digest("group", it): it for it in map(bytes.fromhex, proof["groups"])}
        times = {header.height: time_of(header.time_us) for header in headers}
        groups: dict[bytes, list[tuple[int, int, bytes]]] = {}
        receipts = []
        for fields in map(RECEIPT.unpack, written):
            form, sequence, height, client, client_sequence, group, index, outcome = fields
            need(form == 1, "a receipt has an unknown format")
            if group not in groups:
                groups[group] = read_group(sent[group])
            _, _, operation = groups[group][index]
            who = client.hex(), client_sequence
            receipts.append(Receipt(sequence, height, *who, outcome, operation, times[height]))
        return receipts

    def _compare(self, member: Member, claim: Event, receipt: Receipt) -> Event:
        """Returns the event if `claim` says the same as `receipt` and no witness disproves it."""
        differs = f"event {claim.sequence} differs from its proof"
        for name in ("sequence", "height", "client", "client_sequence"):
            need(getattr(claim, name) == getattr(receipt, name), differs)
        need(digest("outcome", u(16, claim.code) + claim.value) == receipt.outcome, differs)
        need(claim.time in (None, receipt.time), differs)
        # An equal time may still be in another time zone.
        is_as_proved = claim.time and claim.time.tzinfo is receipt.time.tzinfo
        event = claim if is_as_proved else replace(claim, time=receipt.time)
        # Members show an invalid operation in hex unless they can decode it, and they are stricter.
        is_undecoded = claim.code == INVALID and isinstance(claim.operation, str)
        operation = None if is_undecoded else read_operation(receipt.operation, self._application)
        is_proved = True
        if receipt.operation.startswith(b"\0"):
            # An operation of the ledger itself, which may change the name of any key.
            fields = claim.operation if isinstance(claim.operation, dict) else {}
            need(fields.get("bytes") == receipt.operation.hex(), differs)
            need(isinstance(fields.get("ledger"), str) and fields.keys() <= LEDGER_FIELDS, differs)
            self._names.clear()
            is_proved = False
        elif self._application not in ("kv", "records"):
            is_proved = False
        elif operation is None or claim.code == CODES.index("malformed"):
            need(claim.operation == receipt.operation.hex(), differs)
        else:
            need(is_same(claim.operation, to_json(operation)), differs)
        if not (is_proved and self._is_known_name(event)):
            verdict = self._witnesses.compare(member, event)
            is_accepted = verdict.is_confirmed or not verdict.is_contradicted
            need(is_accepted, f"other members contradict event {claim.sequence}")
            if len(self._names) >= CACHE_MAX:
                self._names.clear()
            if not receipt.operation.startswith(b"\0"):
                self._names[event.client] = event
        return self._matching(event, keys_of(operation) if operation else [])

    def _is_known_name(self, event: Event) -> bool:
        if event.signer is not None and self._genesis.founders.get(event.client) == event.signer:
            return True
        known = self._names.get(event.client)
        if not (known and known.time and event.time) or known.signer != event.signer:
            return False
        return (event.time - known.time).total_seconds() <= NAME_SECONDS

    def _matching(self, event: Event, keys: list[bytes]) -> Event:
        """Returns `event` if it passes the filter. `keys` is empty if they are unknown."""
        names = None, event.client, event.signer, (event.signer or "").partition("/")[0]
        is_signer = self._signer in names or (self._signer or "").lower() == event.client
        has_prefix = not keys or any(key.startswith(self._prefix) for key in keys)
        need(is_signer and has_prefix, f"event {event.sequence} does not match the filter")
        return event


@dataclass(frozen=True)
class Verdict:
    is_confirmed: bool
    """Whether enough witnesses agree that one of them, or the streaming member, is correct."""
    is_contradicted: bool


class Witnesses:
    """Compares events with the blocks of the members that did not stream them."""

    def __init__(self, members: Members, genesis: Genesis) -> None:
        self._members, self._genesis = members, genesis
        self._resting_until: dict[Member, float] = {}
        self._denied = Denials()
        # The witnesses that show no blocks to the credentials.
        self._scoped: set[Member] = set()
        # The events, by sequence, of the block that each witness was last asked for.
        self._blocks: dict[Member, tuple[int, dict[int, Event]]] = {}

    def have(self, streaming: Member, sequence: int) -> bool:
        """Returns whether enough witnesses report that the event `sequence` exists."""
        self._denied.expire()
        missing = self._members.convincing(self._genesis.seats) - 1
        for witness in self._members.order:
            if missing > 0 and witness is not streaming and witness not in self._denied:
                try:
                    missing -= witness.status(self._genesis.chain, PATIENCE)["sequence"] > sequence
                except FAILURES as error:
                    self._members.pass_over(witness)
                    if isinstance(error, AccessError):
                        self._denied[witness] = error
        if missing > 0:
            self._check_access()
        return missing <= 0

    def _check_access(self) -> None:
        """Raises if a correct witness rejects the credentials, and so cannot confirm anything."""
        if len(self._denied) > max(self._members.faults(self._genesis.seats), 1):
            error = denial(self._denied.values())
            self._denied.clear()
            raise error

    def compare(self, streaming: Member, event: Event) -> Verdict:
        needed = max(self._members.faults(self._genesis.seats), 1)
        self._denied.expire()
        start, agreeing, is_contradicted = time.monotonic(), 0, False
        others = [
            it for it in self._members.order if it is not streaming and it not in self._denied
        ]
        pending = [it for it in others if self._resting_until.get(it, start) <= start]
        while pending and agreeing < needed:
            witness = pending.pop(0)
            try:
                theirs = self._event(witness, event)
            except AccessError as error:
                self._denied[witness] = error
                continue
            except FAILURES as error:
                is_lagging = isinstance(error, Refused) and error.code == "not_found"
                if is_lagging and time.monotonic() < start + PATIENCE:
                    pending.append(witness)
                    sleep(PAUSE / len(pending))
                else:
                    self._resting_until[witness] = time.monotonic() + WITNESS_REST
                continue
            if theirs == event and normalized(theirs.operation) == normalized(event.operation):
                agreeing += 1
            else:
                is_contradicted = True
        if agreeing < needed:
            self._check_access()
        return Verdict(agreeing >= needed, is_contradicted)

    def _event(self, witness: Member, event: Event) -> Event | None:
        """Returns the witness's version of `event`, from its block or else from its stream."""
        if witness not in self._scoped:
            try:
                return self._events(witness, event.height).get(event.sequence)
            except AccessError as error:
                if error.code != "forbidden":
                    raise
                self._scoped.add(witness)
        with witness.open(f"/v1/events?from={event.sequence}", PATIENCE) as response:
            if response.status != 200:
                raise witness.refusal(read(response, PATIENCE))
            message = next(batches(response), [{}])[0]
        if message.get(b"event") == b"error":
            raise witness.refusal(parse_json(message[b"data"]))
        if b"id" in message and b"data" not in message:
            # The witness skips the event, so it denies that the event lies within the scope.
            return None
        return read_claim(parse_json(message[b"data"]))

    def _events(self, witness: Member, height: int) -> dict[int, Event]:
        if witness in self._blocks and self._blocks[witness][0] == height:
            return self._blocks[witness][1]
        deadline = time.monotonic() + PROOF_PATIENCE
        block = witness.ask(f"/v1/blocks/{height}?limit=1000", PATIENCE)
        need(block["chain"] == self._genesis.chain.hex(), "the member serves another ledger")
        listed = block["transactions"]
        while len(listed) < block["transactions_count"]:
            more = witness.ask(f"/v1/blocks/{height}?limit=1000&first={len(listed)}", PATIENCE)
            need(more["transactions"] and time.monotonic() < deadline, "the block is incomplete")
            listed += more["transactions"]
        # A transaction that a block lists twice executes only once.
        executed: dict[tuple[str, int], Json] = {}
        for it in listed:
            if it["result"] is not None:
                executed.setdefault((it["client"], it["sequence"]), it)
        need(executed or not listed, "the member did not execute this block")
        shared = {"height": height, "time": time_of(block["timestamp_us"]).isoformat()}
        events = {
            at: read_claim(it | shared | {"sequence": at, "client_sequence": it["sequence"]})
            for at, it in enumerate(executed.values(), block["receipts"]["size"] - len(executed))
        }
        self._blocks[witness] = height, events
        return events


def eventually(attempt: Callable[[], T]) -> T:
    """Repeats `attempt` until its result is truthy or `WITNESS_PATIENCE` has passed."""
    deadline = time.monotonic() + WITNESS_PATIENCE
    while not (result := attempt()) and time.monotonic() < deadline:
        sleep(PAUSE)
    return result


def is_same(claimed: Any, operation: Operation) -> bool:
    """Returns whether a member has shown `operation`, which is in the form of its JSON."""
    if "put" in operation:
        # It has only strings. For numbers, `==` would also accept `true` and `1.0` for 1.
        return bool(claimed == operation)
    return normalized(claimed) == normalized(operation)


def normalized(operation: Any) -> str:
    """Returns JSON that is equal for equal operations. Writers are a set, so they are sorted."""

    def sort(fields: Json) -> Json:
        return {name: sorted(it) if is_writers(name, it) else it for name, it in fields.items()}

    def is_writers(name: str, value: Any) -> bool:
        is_names = isinstance(value, list) and all(isinstance(it, str) for it in value)
        return is_names and name in ("writers", "add_writers", "remove_writers")

    return json.dumps(json.loads(json.dumps(operation), object_hook=sort), sort_keys=True)


def ranges(sequences: list[int]) -> str:
    """Writes ascending numbers as inclusive ranges, for example `5-9,12`."""
    runs: list[list[int]] = []
    for sequence in sequences:
        if runs and runs[-1][1] + 1 == sequence:
            runs[-1][1] = sequence
        else:
            runs.append([sequence, sequence])
    return ",".join(f"{low}-{high}" if low < high else str(low) for low, high in runs)
