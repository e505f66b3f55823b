"""An agreement as a client reads it, with its confidential keys and values decrypted."""

from dataclasses import dataclass
from datetime import datetime
from typing import Self

from .answers import Stamp
from .encoding import time_of
from .errors import Error
from .native import Fields, exception
from .terms import Step, Transaction
from .updates import FieldSet, Update


@dataclass(frozen=True, kw_only=True)
class Proposal:
    """A proposed transaction and the parties' answers."""

    id: str
    state: str
    """`open`, `executed`, `rejected` or `expired`."""
    title: str | None
    """The proposer's title, which need not be true and can contain control characters."""
    proposer: Stamp
    deadline: datetime
    closed_by: Stamp | None
    """Who rejected it, or whose acceptance executed it."""
    parties: dict[str, Stamp | None]
    """Each party's acceptance, or None if it is missing."""
    transaction: Transaction
    update: Update | None
    """The update that executes instead of `transaction`, which is then only a placeholder."""
    unreadable: Error | None
    """Why the terms do not decrypt. They are then as the ledger stores them."""

    @classmethod
    def _of(cls, found: Fields) -> Self:
        return cls(
            id=found["id"],
            state=found["state"],
            title=found["title"],
            proposer=stamp(found["proposer"]),
            deadline=time_of(found["deadline_us"]),
            closed_by=found["closed_by"] and stamp(found["closed_by"]),
            parties={
                party["name"]: party["acceptance"] and stamp(party["acceptance"])
                for party in found["parties"]
            },
            transaction=transaction(found["transaction"]),
            update=found["update"] and update(found["update"]),
            unreadable=found["error"] and exception(found["error"]),
        )


def stamp(step: Fields) -> Stamp:
    return Stamp(step["height"], time_of(step["time_us"]), step["client"], step["signer"])


def transaction(terms: Fields) -> Transaction:
    def steps(name: str) -> tuple[Step, ...]:
        return tuple(
            Step(step["key"], step.get("value"), step.get("version")) for step in terms[name]
        )

    return Transaction(steps("conditions"), steps("changes"))


def update(terms: Fields) -> Update:
    sets = (
        FieldSet(tuple(each["keys"]), each["fields"], each["expected"]) for each in terms["sets"]
    )
    return Update(transaction(terms["transaction"]), tuple(sets))
