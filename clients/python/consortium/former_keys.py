"""Recognises a retry whose first attempt was signed by a key that has since been replaced.

The ledger remembers an id under the key that signed it, so it cannot recognise the retry.
Members therefore list the keys that have had the client's name within the lifetime of an id, and
the client looks each id up under those keys before it signs. The list is normally empty, and is
cached, so an ordinary write costs no further request.

The list has no proof, so the client asks until 2f + 1 members agree, and believes what f + 1 say.
"""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import NamedTuple, TypeVar

from . import ids
from .encoding import fixed
from .errors import AccessError, Refused
from .interface import ClientInterface
from .keys import sequence_of
from .member import Member
from .members import stays
from .parallel import alongside
from .results import Result

T = TypeVar("T")

KEYS_MAX = 8
"""The most keys that a member lists."""
NAMED_SECONDS = 60.0
"""How long the list of a named key is cached. It grows only if the key loses and regains it."""
UNNAMED_SECONDS = 1.0
"""How long the client assumes that its key still has no name, which it can get at any moment."""


class FormerKey(NamedTuple):
    """A key, and the height at which it lost its name."""

    key: str
    until: int


class Listing(NamedTuple):
    """One member's answer."""

    is_named: bool
    keys: tuple[FormerKey, ...]


def attempt_of_former_key(client: ClientInterface, id: str) -> Result | None:
    """Returns the transaction that a former key of the client's name has executed with `id`.

    Raises `id_in_use` if there seems to be one, but that cannot be proved.
    """
    for (key, until), is_confirmed in former_keys(client).items():
        if attempt := last_attempt(client, FormerKey(key, until), id):
            if not is_confirmed:
                raise ids.id_in_use()
            return attempt
    return None


@contextmanager
def listing_former_keys(client: ClientInterface, id: str | None) -> Iterator[None]:
    """Fills the cache of former keys during the body, if the write with `id` will need that."""
    expires_at, _ = client._former_keys.get(client._own_key().public, (0.0, {}))
    if id is None or time.monotonic() < expires_at:
        yield
        return

    with alongside(lambda: former_keys(client)) as [listed]:
        yield
        listed.result()


def listed_keys(client: ClientInterface) -> list[str]:
    """Returns the keys that may have had the client's name."""
    return [key for key, _ in former_keys(client)]


def last_attempt(client: ClientInterface, former: FormerKey, id: str) -> Result | None:
    """Returns the attempt of `former` that has decided the write with `id`."""
    has_epochs = client.genesis.parameters["application"] == "records"
    for number in range(1, ids.ATTEMPTS_MAX + 1):
        attempt = look_up(client, former.key, ids.id_of_attempt(id, number))
        if not attempt:
            return None
        if not (has_epochs and attempt.code_name == "stale_epoch"):
            # A key that had lost the name was probably rejected for just that reason.
            return attempt if attempt.code == 0 or attempt.height < former.until else None
    return None


def look_up(client: ClientInterface, key: str, id: str) -> Result | None:
    sequence = sequence_of(fixed(key), id)

    def ask(member: Member, seconds: float) -> Result | bool:
        """Returns the transaction, or else whether the member says that it has executed."""
        try:
            return ids.prove(member, seconds, client.genesis, key, sequence)
        except AccessError as error:
            if error.code not in ("forbidden", "proof_withheld"):
                raise
            return True
        except Refused as error:
            if error.code != "not_found" and not stays(error):
                raise
            return error.code != "not_found"

    answers = poll(client, ask)
    for answer in answers:
        if isinstance(answer, Result):
            return answer
    if not is_refuted(client, answers.count(True), answers.count(False)):
        raise ids.id_in_use()
    return None


def former_keys(client: ClientInterface) -> dict[tuple[str, int], bool]:
    """Returns the keys that may have had the client's name, and whether f + 1 members say so."""
    own = client._own_key().public
    expires_at, keys = client._former_keys.get(own, (0.0, {}))
    if time.monotonic() < expires_at:
        return keys

    refresh_former_keys(client)
    _, keys = client._former_keys[own]
    return keys


def refresh_former_keys(client: ClientInterface) -> bool:
    """Replaces the cached list, and returns whether the new one is known to have all keys."""
    own = client._own_key().public

    def ask(member: Member, seconds: float) -> Listing:
        told = member.ask(f"/v1/former-keys/{own}", seconds)
        listed = (FormerKey(fixed(it["key"]).hex(), int(it["until"])) for it in told["keys"])
        return Listing(told["name"] is not None, tuple(listed)[:KEYS_MAX])

    answers = poll(client, ask)
    needed = client._members.convincing(client.genesis.seats)
    keys: dict[tuple[str, int], bool] = {}
    for former in sorted({former for answer in answers for former in answer.keys}):
        claims = sum(former in answer.keys for answer in answers)
        if not is_refuted(client, claims, len(answers) - claims):
            keys[former] = claims >= needed

    is_named = sum(answer.is_named for answer in answers) >= needed
    seconds = NAMED_SECONDS if is_named else UNNAMED_SECONDS
    client._former_keys[own] = time.monotonic() + seconds, keys

    is_known = sum(answer.is_named or bool(answer.keys) for answer in answers) >= needed
    return is_known and len(keys) < KEYS_MAX


def is_refuted(client: ClientInterface, claims: int, contradictions: int) -> bool:
    """Returns whether no member makes a claim, or only faulty ones can have made it."""
    needed = client._members.convincing(client.genesis.seats)
    return claims == 0 or claims < needed <= contradictions


def poll(client: ClientInterface, question: Callable[[Member, float], T]) -> list[T]:
    """Returns the answers of 2f + 1 members if they agree, and otherwise those of all members.

    A member that denies access has no answer.
    """
    members = client._members
    listed = len(members.order)
    needed = members.convincing(client.genesis.seats)

    def ask(member: Member, seconds: float) -> T | None:
        try:
            return question(member, seconds)
        except AccessError:
            return None

    wanted = min(2 * needed - 1, listed)
    answers = members.ask(ask, wanted, needed, rejections=needed)
    first = answers[0]
    is_unanimous = first is not None and answers.count(first) == len(answers)
    if len(answers) == wanted < listed and not is_unanimous:
        answers = members.ask(ask, listed, needed, rejections=needed)
    return [answer for answer in answers if answer is not None]
