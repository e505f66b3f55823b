"""Lists what a verified event has changed, with keys and values as the ledger stores them."""

from dataclasses import dataclass, replace
from datetime import datetime

from . import terms, updates
from .changes import agreement_in, from_event
from .encoding import Reader
from .event_proofs import Event
from .opening import may_hide

CLAIM_SPACE = "15"
CLOSING = ("30", "31", "32", "33")
"""The tags of the operations that close a prefix or cancel that. They change no key."""
RULEBOOK = ("3a", "3b", "3c", "3d", "3e", "3f")
"""The tags of the operations that manage the rulebook, which change only its own keys."""
RULEBOOK_KEYS = b"_tables/rulebook"
VOTES = ("0003", "0015")
"""The first bytes of an approval, and of a proposal to vote on an operation of the application."""
OPEN_BALLOT_BYTES = 41
"""The length of the result of a vote that leaves its ballot open. That result begins with 1."""


@dataclass(frozen=True, kw_only=True)
class Change:
    """One thing that has happened to a key, to a prefix or to an agreement."""

    kind: str
    """`put`, `delete`, `forget`, `unreadable`, `reload`, or the step of an agreement: `proposed`,
    `accepted`, `executed` or `rejected`."""
    key: bytes = b""
    """The key, or the prefix to reload. It is empty for a step, and for an unknown hidden name."""
    stored_key: bytes = b""
    """The key as the ledger stores it, which differs in a space that hides names."""
    value: bytes | None = None
    """The value of a `put`. In a forgettable space, it is the value's salted digest."""
    problem: str | None = None
    """Why the change is `unreadable`."""
    cause: str | None = None
    """For a `reload`: `vote`, `eviction`, `removal`, `grant`, `pruned`, `rulebook` or `unknown`."""
    agreement: str | None = None
    """The id of the agreement that took this step or made this write."""
    title: str | None = None
    """The title of the agreement that took this step, unless the step is a rejection."""
    waiting_for: tuple[str, ...] = ()
    client: str | None = None
    """The key that signed, which is the proposer's if an agreement executed."""
    signers: tuple[str, ...] = ()
    """The names of all who signed. A key without a name is not listed."""
    sequence: int
    height: int
    time: datetime
    is_last: bool = False
    """Whether this is the last change that the feed delivers of its transaction."""
    position: str = ""
    """Pass this as `start` to resume after this change."""


def may_match(stored_key: bytes, prefix: bytes) -> bool:
    """Returns whether `stored_key` is under `prefix`, or may hide a name that is."""
    return stored_key.startswith(prefix) or may_hide(stored_key, prefix)


def reload(base: Change, cause: str, prefix: bytes, other: bytes = b"") -> list[Change]:
    """Returns a reload of the keys that are under both prefixes, if there can be any."""
    outer, inner = sorted((prefix, other))
    change = replace(base, kind="reload", key=inner, cause=cause, client=None, signers=())
    return [change] if inner.startswith(outer) else []


def effects(event: Event, base: Change, prefix: bytes, reader: str | None) -> list[Change]:
    """Returns the effects of `event` as variations of `base`.

    Positions count writes, so these come first, and include the ones outside `prefix`.
    """
    if event.code != 0:
        return []
    shown = event.operation
    if isinstance(shown, dict) and "ledger" in shown:
        # An approval has only the id of its ballot, so every deciding approval counts.
        is_open = len(event.value) == OPEN_BALLOT_BYTES and event.value[0] == 1
        has_passed = shown["bytes"].startswith(VOTES) and not is_open
        return reload(base, "vote", prefix) if has_passed else []
    if isinstance(shown, str) and shown.startswith(CLAIM_SPACE):
        return reload(base, "eviction", prefix, Reader(bytes.fromhex(shown)[1:]).part())
    if isinstance(shown, str) and shown.startswith(CLOSING):
        return []
    if isinstance(shown, str) and shown.startswith(RULEBOOK):
        return reload(base, "rulebook", prefix, RULEBOOK_KEYS)
    if (operation := from_event(event, outlines=True)) is None:
        return reload(base, "unknown", prefix)
    [(name, fields)] = operation.items()
    if name == "forget":
        return [replace(base, kind="forget", key=fields["key"], stored_key=fields["key"])]
    if name == "change_readers" and not event.value.startswith(b"waiting for "):
        # The grant for an epoch that starts here opens no earlier value.
        earlier = sum(it["reader"] == reader for it in fields["grants"]) - ("check" in fields)
        return reload(base, "grant", prefix, fields["prefix"]) if earlier > 0 else []
    transaction = terms.transaction_of(operation)
    steps = transaction.changes if transaction else ()
    if steps and not any(may_match(it.key, prefix) for it in steps):
        return []
    agreement, proposer = agreement_in(event, name, fields)
    if not agreement:
        return [write(base, it) for it in steps]
    base = replace(base, kind=agreement.step, agreement=agreement.id)
    title = updates.title_of(transaction) if transaction else None
    if proposer:
        base = replace(base, client=proposer[0], signers=agreement.signers)
        return [*(write(base, it) for it in steps), replace(base, title=title)]
    waiting_for = fields.get("parties", ())
    if name == "accept":
        waiting_for = event.value.decode().removeprefix("waiting for ").split(",")
    return [replace(base, title=title, waiting_for=tuple(sorted(waiting_for)))]


def write(base: Change, step: terms.Step) -> Change:
    kind = "delete" if step.value is None else "put"
    return replace(base, kind=kind, key=step.key, stored_key=step.key, value=step.value)
