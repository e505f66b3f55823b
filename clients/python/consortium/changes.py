"""Shows verified events as a reader and a follower need them.

Members stream the operations of format 3 as hex, and confidential values as envelopes. This module
decodes the former and opens the latter. The acceptance that executes an agreement becomes a
`transact`, so that a program that keeps a copy of the data needs no case for agreements. So does
an update that has executed, with a put of each record's new value.
"""

from dataclasses import dataclass, replace
from typing import Any

from . import terms, updates
from .answers import Unreadable
from .disclosure import PRIVATE
from .encoding import decode
from .event_proofs import INVALID, AgreementStep, Event
from .keyring import member_prefix
from .opening import Opener
from .operations import Operation, read_operation, to_json
from .records import Query
from .results import CODES

BYTE_FIELDS = ("key", "prefix", "value", "old", "new")


@dataclass(frozen=True)
class DecodedEvent(Event):
    """An event whose operation the client has decoded or opened."""

    agreement: AgreementStep | None = None
    unreadable: tuple[Unreadable, ...] = ()


class Changes:
    """Decodes the events of one stream, and selects those with a plain key under `prefix`."""

    def __init__(self, opener: Opener, prefix: bytes) -> None:
        self._opener, self._prefix = opener, prefix
        self.sent_prefix = member_prefix(prefix) if opener.is_needed(prefix) else prefix
        """The members' filter. `prefix` may contain a hidden name, even of a future space."""

    def show(self, event: Event) -> Event | None:
        """Returns the event to deliver, or None if the filter excludes it."""
        if self._is_plain_put(event.operation):
            return event
        is_records = self._opener.client.genesis.parameters["application"] == "records"
        is_understood = is_records and event.code not in (CODES.index("malformed"), INVALID)
        operation = from_event(event) if is_understood else None
        if operation is None:
            return event
        if not self._is_wanted(operation):
            return None
        stored = terms.transaction_of(operation)
        is_private = stored and any(self._opener.is_needed(it.key) for it in stored.steps)
        if not is_private and not isinstance(event.operation, str):
            return event
        # A member that lags would deny the event's space, epoch or agreement.
        self._opener.client._saw(event.height)
        [(name, fields)] = operation.items()
        step, writer = agreement_in(event, name, fields)
        if writer:
            operation = {"transact": fields["transact"]}
        elif name != "accept":
            writer = event.client, event.signer
        elif is_private:
            query = Query("agreement", bytes.fromhex(fields["id"]))
            for found in self._opener.client.page(query).items:
                writer = found.proposer.client, found.proposer.signer
        unreadable: tuple[Unreadable, ...] = ()
        if stored and is_private and writer:
            is_agreement = name in ("propose", "accept")
            opened, unreadable = self._opener.transaction(
                stored, *writer, event.height, is_agreement
            )
            operation = with_transaction(operation, opened)
        if not self._is_wanted(operation):
            return None
        shown: dict[str, Any] = vars(event) | {"operation": write(operation)}
        return DecodedEvent(**shown, agreement=step, unreadable=unreadable)

    def _is_plain_put(self, shown: Any) -> bool:
        """Recognises the most common event, which needs neither decoding nor filtering."""
        put = shown.get("put") if isinstance(shown, dict) else None
        if not isinstance(put, dict) or "encoding" in put or self.sent_prefix != self._prefix:
            return False
        return isinstance(key := put.get("key"), str) and not key.startswith(PRIVATE.decode())

    def _is_wanted(self, operation: Operation) -> bool:
        if self.sent_prefix == self._prefix:
            return True
        [fields], transaction = operation.values(), terms.transaction_of(operation)
        named = [it.key for it in transaction.steps] if transaction else fields.values()
        keys = [it for it in named if isinstance(it, bytes)]
        return not keys or any(self._opener.may_match(key, self._prefix) for key in keys)


def from_event(event: Event, *, outlines: bool = False) -> Operation | None:
    """Like `from_json`, but turns an update that has executed into its ordinary form.

    With `outlines`, the other steps of an agreement on an update get a transaction too. It names
    the right keys, but must never be shown.
    """
    shown = event.operation
    # The ledger's limits say nothing about the number of keys in an update that it has rejected.
    may_be_update = isinstance(shown, str) and event.code == 0
    found = updates.decode(bytes.fromhex(shown)) if may_be_update else None
    if not found:
        return from_json(shown)

    transaction = updates.resolve(found.update, event.value)
    is_pending = found.name != "update" and not event.value.startswith(b"executed ")
    if is_pending and outlines:
        # Encoding the outline would copy the fields for every key.
        sets = tuple(replace(each, fields="") for each in found.update.sets)
        transaction = updates.outline(replace(found.update, sets=sets))
    if not transaction:
        return None

    transact = read_operation(transaction.to_bytes(), "records") or {}
    return transact if found.name == "update" else {found.name: found.fields | transact}


def from_json(shown: Any) -> Operation | None:
    """Returns an event's operation with keys and values as bytes."""
    if isinstance(shown, str):
        return terms.describe(bytes.fromhex(shown))
    if "ledger" in shown:
        return None
    [(name, fields)] = shown.items()

    def read(value: Any, field: str = "") -> Any:
        if isinstance(value, dict):
            return {it: read(inner, it) for it, inner in value.items() if it != "encoding"}
        if isinstance(value, list):
            return [read(item) for item in value]
        is_bytes = field in BYTE_FIELDS and isinstance(value, str)
        return decode(value, fields.get("encoding", "utf8")) if is_bytes else value

    return {name: read(fields)}


def agreement_in(
    event: Event, name: str, fields: dict[str, Any]
) -> tuple[AgreementStep | None, tuple[str, str | None] | None]:
    """Returns what an event has done to an agreement, and the proposer if it has executed one."""
    if event.code != 0 or name not in ("propose", "accept", "reject"):
        return None, None
    if name == "propose":
        return AgreementStep(event.value.decode(), "proposed"), None
    if not event.value.startswith(b"executed "):
        return AgreementStep(fields["id"], f"{name}ed"), None
    # A name can contain spaces.
    text, _, _ = event.value.partition(updates.SEPARATOR)
    _, client, names = text.decode().split(" ", 2)
    signers = tuple(names.split(","))
    return AgreementStep(fields["id"], "executed", signers), (client, signers[0])


def with_transaction(operation: Operation, opened: terms.Transaction) -> Operation:
    """Returns `operation` with other keys and values."""
    [(name, fields)] = operation.items()
    if name in ("put", "del", "cas"):
        [change] = opened.changes
        plain = {"key": change.key, "value": change.value, "new": change.value}
        return {name: {field: plain.get(field, it) for field, it in fields.items()}}
    transact = read_operation(opened.to_bytes(), "records") or {}
    return transact if name == "transact" else {name: fields | transact}


def write(operation: Operation) -> Operation:
    """Like `to_json`, but an agreement's transaction has an encoding of its own."""
    [(name, fields)] = operation.items()
    if name not in ("propose", "accept"):
        return to_json(operation)
    return {name: fields | to_json({"transact": fields["transact"]})}
