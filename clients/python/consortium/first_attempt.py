"""Finds the first attempt of a write whose retry does not have the same bytes.

The ledger compares operations byte for byte, but a salted or encrypted value depends on the key,
the chain, the epoch and the ledger's state. If one of them has changed, members answer a retry with
`conflict`, and a caller that then took a new id would write twice. The client therefore finds the
operation that has the id, and compares its content with the retry.

Members can prove that operation only while they have its block. After pruning or a restore, the
client guesses it, and checks each guess with a *probe*. That is a transaction which has expired
before it is signed. Members still say whether its id was used for the same operation, but it can
never execute, so a wrong guess does no harm.
"""

from collections.abc import Callable, Iterable
from typing import NamedTuple

from . import ids
from .encoding import fixed, part, u
from .errors import AccessError, Refused, Rejected
from .former_keys import attempt_of_former_key, listed_keys
from .interface import ClientInterface
from .keys import Unsigned, sequence_of
from .operations import GET
from .results import Result

GUESSES_MAX = 8
"""The most versions of a key that are tried as the result of the first attempt."""

Outcome = Result | Refused
"""The result of a write, which may be a rejection, or the reason why it has none."""


class FirstAttempt(NamedTuple):
    """The operation that an id was first used for."""

    signer: str
    operation: bytes
    outcome: Outcome | None
    """What a retry gets, or None if the operation is saved but unknown to the ledger."""


def outcome_of(write: Callable[[], Result]) -> Outcome:
    try:
        return write()
    except Rejected as error:
        return error.result
    except Refused as error:
        return error


def settle(outcome: Outcome) -> Result:
    """Reverses `outcome_of`."""
    if isinstance(outcome, Refused):
        raise outcome
    if outcome.code != 0:
        raise Rejected(outcome)
    return outcome


def has_code(outcome: Outcome | None, *codes: str) -> bool:
    return isinstance(outcome, Refused) and outcome.code in codes


def has_succeeded(outcome: Outcome) -> bool:
    return outcome.code in (0, "already_executed")


def has_executed(outcome: Outcome | None) -> bool:
    return isinstance(outcome, Result) or has_code(outcome, "already_executed", "already_rejected")


def may_be_fixed(outcome: Outcome) -> bool:
    """Returns whether a write was rejected, perhaps because its key can be written only once."""
    if isinstance(outcome, Result):
        return outcome.code_name == "fixed"
    return outcome.code == "already_rejected"


def recall(client: ClientInterface, id: str, operation: bytes) -> Outcome | None:
    """Asks what `operation` would get with `id` under this key or a former one.

    Returns None if the ledger does not remember the id, or the members do not tell.
    """
    if outcome := probe(client, client._own_key().public, id, operation):
        return outcome
    former = recall_of_former_key(client, id, operation)
    return former.outcome if former else None


def is_id_used(client: ClientInterface, id: str) -> bool:
    """Returns whether the ledger remembers a write with `id`, even if its block is gone."""
    harmless = u(8, GET) + part(b"probe")
    return recall(client, id, harmless) is not None


def recall_of_former_key(client: ClientInterface, id: str, operation: bytes) -> FirstAttempt | None:
    """Returns the former key whose use of `id` decides the write, and what `operation` gets."""
    deciding = None
    for signer in listed_keys(client):
        outcome = probe(client, signer, id, operation)
        if outcome and has_succeeded(outcome):
            return FirstAttempt(signer, operation, outcome)
        # A rejected attempt decides least, because a later key may have tried again.
        if outcome and (not deciding or has_code(outcome, "conflict")):
            deciding = FirstAttempt(signer, operation, outcome)
    return deciding


def probe(client: ClientInterface, signer: str, id: str, operation: bytes) -> Outcome | None:
    """Asks about the transaction that `signer` has executed with `id`, and executes nothing."""
    expired = Unsigned(sequence_of(fixed(signer), id), 0, operation)
    signed = client._own_key()._group(client.genesis.chain, [expired])
    try:
        outcome = outcome_of(lambda: client._send(signed))
    except AccessError:
        return None
    # With `pruned`, the members have accepted the probe as a duplicate, but cannot prove that.
    return outcome if has_executed(outcome) or has_code(outcome, "conflict", "pruned") else None


def find(client: ClientInterface, id: str, guesses: Iterable[bytes] = ()) -> FirstAttempt | None:
    """Returns the operation that has `id`. `guesses` are sent, so they must be safe to sign."""
    key, genesis = client._own_key(), client.genesis
    if proved := ids.executed(client._members, genesis, key.public, key._sequence(id)):
        return FirstAttempt(key.public, proved.operation, proved)

    # What is saved for any other chain may be a secret of an unrelated ledger.
    saved = key.saved_operation(genesis.chain, id)
    inherited = key.saved_operation(genesis.predecessor, id) if genesis.predecessor else b""
    is_taken = False
    tried = dict.fromkeys(filter(None, [saved, inherited, *guesses]))
    for guess in tried:
        outcome = probe(client, key.public, id, guess)
        if has_code(outcome, "conflict"):
            is_taken = True
        elif outcome:
            return FirstAttempt(key.public, guess, outcome)

    if is_taken:
        return None
    try:
        former = attempt_of_former_key(client, id)
    except Refused as error:
        if error.code != "id_in_use":
            raise
        for guess in tried:
            first = recall_of_former_key(client, id, guess)
            if first and has_executed(first.outcome):
                return first
        raise

    if former:
        return FirstAttempt(former.client, former.operation, former)
    return FirstAttempt(key.public, saved, None) if saved else None


def repeat(client: ClientInterface, id: str, first: FirstAttempt) -> Outcome:
    """Returns the outcome of `first`, after sending it again if it has none."""
    outcome = first.outcome or outcome_of(lambda: client.submit(first.operation, id=id))
    return ids.id_in_use() if has_code(outcome, "conflict") else outcome
