"""Keeps the refusal of a retry from denying its earlier attempt.

A retry is checked against the present state, which may no longer allow what has already executed.
If the caller heard "nothing was sent", it would take a new id and write twice. A write with an id
is therefore refused only if none of its rounds can have taken effect.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from enum import Enum, auto

from . import first_attempt, ids
from .disclosure import ConfidentialError
from .entry import NoValue, OwnValueMissing
from .entry_fields import ROUNDS_MAX, id_of_round
from .errors import Error, Refused
from .interface import ClientInterface

NOT_ALLOWED = 422
"""The status of a request that is well formed, but that the spaces or the rulebook do not allow."""

RoundId = Callable[[str, int], str]
LOOPS: tuple[RoundId, ...] = (id_of_round, ids.id_of_attempt)
"""The loops in which a write starts again under a derived id, beginning with the outermost."""


class Fate(Enum):
    """What has become of an id and of all the ids that are derived from it."""

    UNUSED = auto()
    FAILED = auto()
    MAY_HAVE_EXECUTED = auto()


@contextmanager
def unless_executed(client: ClientInterface, id: str | None) -> Iterator[None]:
    """Replaces the refusal of a write with `id_in_use`, if its `id` may have taken effect."""
    ids.checked_id(id)
    try:
        yield
    except Error as error:
        if id is None or not is_refusal(error):
            raise
        if fate_of(client, id, LOOPS) is Fate.MAY_HAVE_EXECUTED:
            raise ids.id_in_use() from None
        raise


def is_refusal(error: Error) -> bool:
    """Returns whether `error` says that the present state does not allow the write."""
    if isinstance(error, Refused):
        # An operation that is invalid now has always been.
        is_not_allowed = error.status == NOT_ALLOWED and error.code != "invalid"
        return is_not_allowed or error.code in ("closed", "never_written")

    # If a value is undelivered, the write itself has executed.
    if isinstance(error, NoValue):
        return not isinstance(error, OwnValueMissing)
    return isinstance(error, ConfidentialError) and error.code != "undelivered"


def fate_of(client: ClientInterface, id: str, loops: tuple[RoundId, ...]) -> Fate:
    """Follows the nested `loops` from `id`. A round starts only after the previous one failed."""
    if not loops:
        return fate_of_round(client, id)

    fate = Fate.UNUSED
    for number in range(1, ROUNDS_MAX + 1):
        found = fate_of(client, loops[0](id, number), loops[1:])
        if found is Fate.MAY_HAVE_EXECUTED:
            return found
        if found is Fate.UNUSED:
            break
        fate = Fate.FAILED
    return fate


def fate_of_round(client: ClientInterface, id: str) -> Fate:
    first = first_attempt.find(client, id)
    if first is None:
        # The ledger remembers an id for longer than the members keep its block.
        return Fate.MAY_HAVE_EXECUTED if first_attempt.is_id_used(client, id) else Fate.UNUSED

    outcome = first.outcome
    if outcome and first_attempt.has_executed(outcome) and not first_attempt.has_succeeded(outcome):
        return Fate.FAILED
    return Fate.MAY_HAVE_EXECUTED
