"""Replaces the forgettable values of a transaction with their salted digests (stand-ins).

A signed operation stays in its block, so a forgettable value is never signed, not even as the
expected value of a condition. A retry reuses the stand-ins of its first attempt, after it has
checked that they hide the same values.
"""

import secrets
from collections.abc import Mapping

from . import erasable, salted_retry
from .errors import AccessError, Refused
from .first_attempt import FirstAttempt, Outcome, has_succeeded, may_be_fixed
from .ids import conflict
from .interface import ClientInterface
from .keyring import Keyring
from .operations import FORGETTABLE_BYTES_MAX, STAND_IN
from .records import Query, stand_in
from .space_search import Found
from .terms import Step

UNMATCHED = b"expected\0"
"""Precedes the key with which the value of a false condition is salted."""


class Salter:
    """Salts the values of one attempt. `spaces` has the space of each forgettable key."""

    def __init__(
        self,
        client: ClientInterface,
        spaces: Mapping[bytes, Found],
        id: str | None,
        first: FirstAttempt,
    ) -> None:
        self._client, self.spaces, self._id, self._first = client, spaces, id, first
        self._uploads: list[tuple[bytes, bytes, bytes]] = []
        self.longest_bytes = 0
        """The length for which to declare a size class, or 0 if no value is written."""

    def written(self, key: bytes, value: bytes, before: Step | None) -> Step:
        """Returns the put to sign. `before` is the change that the first attempt has there."""
        if len(value) > FORGETTABLE_BYTES_MAX:
            most = f"a forgettable value has at most {FORGETTABLE_BYTES_MAX} bytes"
            raise Refused(413, "too_large", f"{most}, not {len(value)}; nothing was sent")
        self.longest_bytes = max(self.longest_bytes, len(value), 1)

        salts = self._salts(key, key, value)
        held = stand_in_of(before, key) if before else next(iter(salts))
        salt = salts.get(held)
        salt = salt or salted_retry.download_salt(self._client, self._first, key, held, value)
        if salt:
            self._uploads.append((key, salt, value))
        return Step(key, held)

    def expected(self, key: bytes, value: bytes, before: Step | None) -> Step:
        """Returns a condition on the stand-in that `key` has, or on one that matches nothing."""
        unmatched = self._salts(key, UNMATCHED + key, value)
        if before:
            held = stand_in_of(before, key)
            if held not in unmatched and self._hides(key, held, value) is False:
                raise conflict()
            return before

        current = self._current(key)
        if current and STAND_IN.fullmatch(current) and self._hides(key, current, value):
            return Step(key, current)
        return Step(key, next(iter(unmatched)))

    def _current(self, key: bytes) -> bytes | None:
        """Returns the stand-in of `key`, as it was before an earlier attempt of this write."""
        ours = [stand_in(*upload) for upload in self._uploads]
        try:
            held = [version.value for version in self._client.page(Query("history", key)).items]
        except AccessError as error:
            if error.code != "proof_withheld":
                raise
            return self._client._stored_value(key).value

        start = next((index + 1 for index, value in enumerate(held) if value in ours), 0)
        return next(iter(held[start:]), None)

    def _hides(self, key: bytes, held: bytes, value: bytes) -> bool | None:
        """Returns whether `held` stands for `value`, or None if the members do not have it."""
        try:
            found = erasable.fetch_salted(self._client, Keyring(self._client).cache, key, held)
        except erasable.NotHeld:
            return None
        except Refused as error:
            if error.code != "closed":
                raise
            return None
        return found[1] == value

    def _salts(self, key: bytes, salted_key: bytes, value: bytes) -> dict[bytes, bytes]:
        """Returns the salts that this key may have used by their stand-ins, the new one first."""
        # A repeated call must arrive at the same stand-in if the ledger will not accept a second.
        salt_id = "" if self.spaces[key].mode == "once" else self._id
        if salt_id is None:
            salt = secrets.token_bytes(32)
            return {stand_in(salted_key, salt, value): salt}
        return salted_retry.derived_salts(self._client, self._id, salt_id, salted_key, value)

    def deliver(self, outcome: Outcome) -> None:
        """Uploads the values that the ledger refers to after `outcome`."""
        client = self._client
        for key, salt, value in self._uploads:
            # In a `once` space, an earlier write may have stored the stand-in and stopped there.
            may_be_stored = self.spaces[key].mode == "once" and may_be_fixed(outcome)
            if has_succeeded(outcome) or (
                may_be_stored and client._is_wanted(key, stand_in(key, salt, value))
            ):
                client._deliver(key, salt, value)


def stand_in_of(step: Step, key: bytes) -> bytes:
    """Returns the stand-in that a step of the first attempt has for `key`, or raises."""
    if step.key != key or not step.value or not STAND_IN.fullmatch(step.value):
        raise conflict()
    return step.value
