"""The methods of `Client` for agreements, which execute only when all parties have accepted them.

Invariant: an acceptance repeats a transaction that this client has read from a proof, and all of
whose envelopes it has opened. A writer can commit to a value that only an auditor can see, so an
envelope that does not open must never be accepted.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from datetime import timedelta
from typing import Any

from . import erasable, private_fields, sealing, terms, updates
from .answers import Agreement
from .disclosure import SEALED_STAND_IN
from .encoding import Text, part, raw
from .errors import Refused
from .failed_key import naming_the_key
from .interface import ClientInterface
from .keyring import Keyring
from .listing import Listing
from .proofs import Result
from .readers import names_of
from .records import Query


@dataclass(frozen=True)
class Proposed(Result):
    """The result of `Client.propose`."""

    @property
    def agreement(self) -> str:
        """The id with which the parties accept or reject it."""
        return self.value.decode()


@dataclass(frozen=True)
class Accepted(Result):
    """The result of `Client.accept`."""

    @property
    def is_executed(self) -> bool:
        return self.value.startswith(b"executed ")

    @property
    def waiting_for(self) -> tuple[str, ...]:
        """The parties that have yet to accept."""
        missing = self.value.decode().removeprefix("waiting for ")
        return () if self.is_executed else tuple(missing.split(","))


def propose(
    self: ClientInterface,
    parties: Iterable[str],
    changes: Mapping[Any, Text | None],
    *,
    if_value: Mapping[Any, Text | None] | None = None,
    if_version: Mapping[Any, int] | None = None,
    lifetime: timedelta = timedelta(days=7),
    title: str | None = None,
    id: str | None = None,
) -> Proposed:
    """Records a transaction for `parties` to accept. The proposer counts as having accepted.

    A `title` is never encrypted.
    """
    transaction = terms.Transaction.of(changes, if_value, if_version)
    if title is not None:
        transaction = updates.with_title(transaction, title)
    operation = terms.propose(names_of(parties), lifetime // timedelta(seconds=1), transaction)
    with naming_the_key(self._members, transaction):
        return Proposed(**vars(sealing.submit(self, operation, id)))


def accept(self: ClientInterface, agreement: str, *, id: str | None = None) -> Accepted:
    """Accepts an agreement. Raises `ConfidentialError` if one of its envelopes does not open."""
    return accept_terms(self, agreement, id, allows_update=False)


def accept_update(self: ClientInterface, agreement: str, *, id: str | None = None) -> Accepted:
    """Like `accept`, but also accepts an agreement that has an `update`.

    This is a separate method so that a program which checks only `transaction` accepts no update.
    """
    return accept_terms(self, agreement, id, allows_update=True)


def accept_terms(
    self: ClientInterface, agreement: str, id: str | None, *, allows_update: bool
) -> Accepted:
    found = self.agreement(agreement)
    if not found:
        advice = "check the id; an agreement is dropped 30 days after it was closed"
        raise Refused(404, "not_found", f"no agreement has the id {agreement}: {advice}")

    if found.update:
        tag, plain = updates.ACCEPT_UPDATE, found.update.transaction
        sealed: terms.Transaction | None = updates.read_update(found.operation).transaction
    else:
        tag, plain = terms.ACCEPT, found.transaction
        sealed = terms.transaction_of(terms.decode(found.operation))

    if sealed and any(private_fields.is_part(step.key) for step in sealed.changes):
        what = "the agreement writes private fields, whose rules this client cannot check"
        raise private_fields.unsupported(what)
    if found.unreadable:
        raise found.unreadable[0].error
    if found.update and not allows_update:
        advice = "check its update, and accept it with accept_update"
        what = "the agreement sets fields of records, so nothing was sent"
        raise Refused(422, "invalid", f"{what}: {advice}")

    keyring = Keyring(self)
    for step in plain.steps:
        keyring.check_key(keyring.cached(step.key), step.key)

    # The proposer may have given forgettable values only to a member that will drop them.
    for step in sealed.changes if sealed else ():
        if keyring.is_needed(step.key) and step.value and SEALED_STAND_IN.fullmatch(step.value):
            envelope = erasable.fetch(self, keyring.cache, step.key, step.value)
            erasable.upload(self, step.key, envelope, is_proposed=True)
    operation = tag + terms.agreement_id(agreement) + part(found.operation)
    if found.update:
        # The rejection of an update names its key itself.
        return Accepted(**vars(self.submit(operation, id=id)))
    with naming_the_key(self._members, found.transaction):
        return Accepted(**vars(self.submit(operation, id=id)))


def reject(self: ClientInterface, agreement: str, *, id: str | None = None) -> Result:
    """Closes an open agreement, as one of its parties or as its proposer."""
    return self.submit(terms.REJECT + terms.agreement_id(agreement), id=id)


def agreement(self: ClientInterface, agreement: str) -> Agreement | None:
    """Returns the agreement with this id, or None if the ledger has none."""
    query = Query("agreement", terms.agreement_id(agreement))
    found = next(iter(Listing[Agreement](self, query)), None)
    if found and found.lacks_update:
        return next(iter(Listing[Agreement](self, replace(query, name="agreement-terms"))), None)
    return found


def agreements(self: ClientInterface, member: str, limit: int = 100) -> Listing[Agreement]:
    """Returns the open agreements in which a member or one of its clients takes part."""
    if not member or "/" in member:
        raise ValueError("member must be a member's name, without a client")
    return Listing(self, Query("agreements", raw(member), None, limit))
