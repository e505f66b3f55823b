"""The items of `Client.changes` and `Client.events`. See docs/use/changes.md."""

import json
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Self

from .encoding import time_of
from .errors import Error
from .native import Fields, exception


@dataclass(frozen=True, kw_only=True)
class Change:
    """One thing that has happened to a key, to a prefix or to an agreement."""

    kind: str
    """`put`, `delete`, `forget`, `unreadable`, `reload`, or the step of an agreement: `proposed`,
    `accepted`, `executed` or `rejected`."""
    key: bytes
    """The key, or the prefix to reload. It is empty for a step, and for an unknown hidden name."""
    stored_key: bytes
    """The key as the ledger stores it, which differs in a space that hides names."""
    value: bytes | None
    """The value of a `put`. In a forgettable space, it is the value's salted digest."""
    problem: str | None
    """Why the change is `unreadable`."""
    cause: str | None
    """For a `reload`: `vote`, `eviction`, `removal`, `grant`, `pruned`, `rulebook` or `unknown`."""
    agreement: str | None
    """The id of the agreement that took this step or made this write."""
    title: str | None
    """The title of the agreement that took this step, unless the step is a rejection."""
    waiting_for: tuple[str, ...]
    client: str | None
    """The key that signed, which is the proposer's if an agreement executed."""
    signers: tuple[str, ...]
    """The names of all who signed. A key without a name is not listed."""
    sequence: int
    height: int
    time: datetime
    is_last: bool
    """Whether this is the last change that the feed delivers of its transaction."""
    position: str
    """Pass this as `start` to resume after this change."""

    @classmethod
    def _of(cls, change: Fields) -> Self:
        time = time_of(change.pop("time_us"))
        return cls(**with_tuples(change), time=time)


@dataclass(frozen=True, kw_only=True)
class AgreementStep:
    """What an event has done to an agreement."""

    id: str
    step: str
    """`proposed`, `accepted`, `executed` or `rejected`."""
    title: str | None
    signers: tuple[str, ...]
    """For `executed`, the proposer followed by those who accepted."""
    waiting_for: tuple[str, ...]


@dataclass(frozen=True, kw_only=True)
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
    """The operation in the application's JSON, for example {"put": {"key": "a", "value": "b"}}.

    Members show some operations only in hex, such as a proposal. `changes` decodes them."""
    code: int
    """0 if the transaction succeeded. Otherwise it changed nothing."""
    value: bytes
    agreement: AgreementStep | None
    """What it did to an agreement."""
    unreadable: tuple[Error, ...]
    """Why confidential changes did not open. `operation` has them as they are stored."""

    @classmethod
    def _of(cls, event: Fields) -> Self:
        facts = ("sequence", "height", "client", "client_sequence", "signer")
        return cls(
            **{name: event[name] for name in facts},
            time=event["time"] and datetime.fromisoformat(event["time"]),
            operation=json.loads(event["operation"]),
            code=event["result"]["code"],
            value=event["result"]["value"],
            agreement=event["agreement"] and AgreementStep(**with_tuples(event["agreement"])),
            unreadable=tuple(map(exception, event["unreadable"])),
        )


def with_tuples(fields: Fields) -> Fields:
    return fields | {name: tuple(fields[name]) for name in ("signers", "waiting_for")}
