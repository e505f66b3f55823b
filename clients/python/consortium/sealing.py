"""Turns a write with plain keys and values into one that may be sent, and submits it.

Invariants:
- Values are sealed only with the epoch that `Keyring.current` has just confirmed, unless the same
  bytes have been signed before.
- A condition on a value becomes a condition on the version that has that value.
- With an id, the same input gives the same bytes, so a repeated write executes once.
"""

import hashlib
import warnings
from contextlib import suppress

from . import erasable, terms
from .disclosure import (
    ENVELOPE_SALT,
    HIDDEN,
    PRIVATE,
    VISIBLE,
    ConfidentialError,
    envelope_bytes,
    sealed_epoch,
)
from .encoding import part, u
from .errors import EpochWarning, Refused, Rejected
from .guard import Guard
from .interface import ClientInterface
from .keyring import View
from .opening import Opener
from .operations import CAS, DELETE, PUT
from .proofs import Result
from .records import Query, stand_in
from .reservation import is_unreserved, may_be_unreserved
from .terms import Step, Transaction

NO_VERSION = 2**64 - 1
"""No key ever has this version, so a condition on it is false."""
ATTEMPTS_MAX = 3
"""How often a write is sealed if the space keeps starting new epochs."""


def is_confidential(client: ClientInterface, plain: bytes) -> bool:
    transaction = terms.transaction_of(terms.decode(plain)) if PRIVATE in plain else None
    return transaction is not None and any(
        Opener(client).is_needed(it.key) for it in transaction.steps
    )


def submit(client: ClientInterface, plain: bytes, id: str | None) -> Result:
    """Submits a put, a deletion, a compare-and-set, a transaction or a proposal."""
    if not is_confidential(client, plain):
        return client.submit(plain, id=id)
    if result := submit_unreserved(client, plain, id):
        return result
    name = None if id is None else hashlib.sha256(id.encode()).digest()
    is_erasable = id is not None and Sealer(client).has_erasable_key(plain)
    # The other envelopes stay, so their nonce must not depend on a forgettable value.
    nonce = name and name + (b"" if is_erasable else hashlib.sha256(plain).digest())
    attempt = 1
    while True:
        saved = terms.transaction_of(terms.decode(client._saved_operation(id)))
        sealer = Sealer(client, nonce, saved)
        if id is not None and is_erasable:
            sealer.resume(id)
        sealed = sealer.seal(plain)
        try:
            result = client.submit(sealed, id=id)
        except Rejected as error:
            sealer.finish()
            if plain[0] == CAS and error.code == "unmet":
                error.code, error.args = "mismatch", ("mismatch",)
            is_stale = error.code == "stale_epoch" and attempt < ATTEMPTS_MAX
            if not (is_stale and has_new_epoch(client, sealed)):
                raise
        else:
            sealer.deliver(result.height, is_proposed=plain.startswith(terms.PROPOSE))
            sealer.finish()
            return result
        why = "a confidential write was sealed again, because its space has started a new epoch"
        risk = "a reader that was just removed can open the rejected attempt"
        # The level points at the caller of `Client.put`.
        warnings.warn(f"{why}; {risk}", EpochWarning, 3)
        attempt += 1
        id = f"resealed-{attempt}-{name.hex()}" if name else None


def submit_unreserved(client: ClientInterface, plain: bytes, id: str | None) -> Result | None:
    """Submits the values under `_private/` as they are, if that is an ordinary prefix."""
    transaction = terms.transaction_of(terms.decode(plain))
    if not transaction or not may_be_unreserved(client, plain):
        return None
    keys = (it.key for it in transaction.steps if it.value is not None)
    key = next((it for it in keys if it.startswith(PRIVATE)), None)
    if key is None or Opener(client).is_confidential(key):
        return None
    # `submit` sends the probe, except for values that have the form of an envelope by accident.
    if not terms.has_plain_private_value(plain) and not is_unreserved(client):
        return None
    try:
        return client.submit(plain, id=id)
    except ConfidentialError:
        return None


def has_new_epoch(client: ClientInterface, sealed: bytes) -> bool:
    transaction = terms.transaction_of(terms.decode(sealed))
    for step in transaction.changes if transaction else ():
        if step.key.startswith(PRIVATE) and (epoch := sealed_epoch(step.value)):
            view = Opener(client).load(step.key, epoch)
            if view and view.space.epoch > epoch:
                return True
    return False


class Sealer(Opener):
    """Seals one operation. `saved` is what an earlier call with the same id has signed."""

    def __init__(
        self, client: ClientInterface, nonce: bytes | None = None, saved: Transaction | None = None
    ) -> None:
        super().__init__(client)
        self._nonce, self._saved = nonce, saved
        self._views: list[View] = []
        self._longest_bytes = 0
        self._pending: tuple[bytes | None, str] = None, ""
        # The envelopes to upload, and the values whose stand-ins come from an earlier attempt.
        self._envelopes: dict[bytes, bytes] = {}
        self._repeated: list[tuple[Step, bytes]] = []

    def has_erasable_key(self, plain: bytes) -> bool:
        """Returns whether an operation names a key in a confidential and forgettable space."""
        transaction = terms.transaction_of(terms.decode(plain))
        for step in transaction.steps if transaction else ():
            with suppress(ConfidentialError):
                if (view := self._view(step.key)) and self.name_keys(view).is_erasable:
                    return True
        return False

    def resume(self, id: str) -> None:
        """Makes forgettable values use the nonce that is kept for `id`."""
        signer = self.client._own_key().public
        self._pending = erasable.pending_nonce(self.pins, signer, id, not self._saved)

    def deliver(self, height: int, *, is_proposed: bool) -> None:
        """Uploads the forgettable values of a successful operation."""
        for key, envelope in self._envelopes.items():
            erasable.upload(self.client, key, envelope, is_proposed)
        signer = self.client._own_key().public
        for step, value in self._repeated:
            try:
                if self._open(step.key, step.value or b"", signer, None, height).value != value:
                    raise conflict()
            except erasable.NotHeld as error:
                if error.reason == "not_found":
                    raise

    def finish(self) -> None:
        if self._pending[1]:
            self.pins.remove(self._pending[1])

    def seal(self, plain: bytes) -> bytes:
        try:
            return erasable.sized(self._seal(plain), self._longest_bytes)
        except ConfidentialError as error:
            given, guard = terms.transaction_of(terms.decode(plain)), Guard(self.client)
            for step in given.steps if given and error.code == "no_space" else ():
                if what := guard.near_miss(step.key):
                    raise ConfidentialError("no_space", what) from None
            raise

    def _seal(self, plain: bytes) -> bytes:
        operation = terms.decode(plain)
        given = terms.transaction_of(operation)
        assert operation
        assert given
        # The saved operation can have one more condition, which declares a size class.
        if self._saved and (
            len(self._saved.conditions) - len(given.conditions) not in (0, 1)
            or len(self._saved.changes) != len(given.changes)
        ):
            raise conflict()
        # Values come first, so that the views that are read for them are the current ones.
        steps = enumerate(given.changes)
        puts = {at: self._put(at, it.key, it.value) for at, it in steps if it.value is not None}
        changes = [
            puts.get(at) or Step(self._stored(it.key)) for at, it in enumerate(given.changes)
        ]
        conditions = [self._condition(at, it) for at, it in enumerate(given.conditions)]
        sealed = Transaction(tuple(conditions), tuple(changes))
        if proposal := operation.get("propose"):
            return terms.propose(proposal["parties"], proposal["seconds"], sealed)
        if plain[0] == DELETE:
            return plain[:1] + part(changes[0].key)
        if plain[0] == PUT or (plain[0] == CAS and given.conditions[0].value is None):
            absent = b"\0" if plain[0] == CAS else b""
            return plain[:1] + part(changes[0].key) + absent + part(changes[0].value or b"")
        return sealed.to_bytes()

    def _known(self, key: bytes) -> View | None:
        return next((it for it in self._views if key.startswith(it.space.prefix)), None)

    def _put(self, at: int, key: bytes, value: bytes) -> Step:
        if not self.is_needed(key):
            return Step(key, value)
        view = self._known(key)
        if not view:
            view = self.existing(key) if self._saved else self.current(key)
            if not self._saved:
                self.check_named(view.space.prefix, {it.key: it.name for it in view.space.readers})
            self._views.append(view)
        self.check_key(view, key)
        before = self._saved.changes[at].value if self._saved else None
        epoch = sealed_epoch(before)
        if self._saved and not epoch:
            raise conflict()
        keys = self.keys(view, epoch) if epoch else self.current_keys(view)
        signer = bytes.fromhex(self.client._own_key().public)
        sealed = keys.seal(
            key, signer, value, self._pending[0] if keys.is_erasable else self._nonce
        )
        if not keys.is_erasable:
            # An earlier attempt may have had its epoch from a state that nobody has checked.
            if before and before != sealed.envelope:
                raise conflict()
            return Step(sealed.stored_key, sealed.envelope)
        self._longest_bytes = max(self._longest_bytes, len(sealed.envelope))
        held = stand_in(sealed.stored_key, ENVELOPE_SALT, sealed.envelope)
        held += b"@%d" % keys.epoch.number
        step = Step(sealed.stored_key, before or held)
        if step.value == held:
            self._envelopes[step.key] = sealed.envelope
        else:
            self._repeated.append((step, value))
        return step

    def _view(self, key: bytes) -> View | None:
        view = self._known(key)
        if not view and (view := self.find(key)):
            self._views.append(view)
        return view

    def _stored(self, key: bytes) -> bytes:
        view = self._view(key)
        self.check_key(view, key)
        return self.stored_key(view, key)

    def _condition(self, at: int, step: Step) -> Step:
        key = self._stored(step.key)
        if step.value is None or not self.is_needed(key):
            return Step(key, step.value, step.version)
        if self._saved:
            return Step(key, None, self._saved.conditions[at].version or NO_VERSION)
        query = Query("record", key)
        for entry in self.page(self.client.page(query), query).items:
            if entry.error:
                raise entry.error
            if entry.state == "present" and entry.value == step.value:
                return Step(key, None, entry.version)
        return Step(key, None, NO_VERSION)


class Blanker(Sealer):
    """Puts zeros in the place of ciphertext, which members cannot tell apart, for a dry run."""

    def _put(self, at: int, key: bytes, value: bytes) -> Step:
        if not self.is_needed(key):
            return Step(key, value)
        if not (view := self._known(key)):
            self._views.append(view := self.existing(key))
        self.check_key(view, key)
        space = view.space
        name_bytes = len(key) - len(space.prefix) if space.hides_names else 0
        header = u(8, HIDDEN if space.hides_names else VISIBLE) + u(32, space.epoch)
        blank = header.ljust(envelope_bytes(name_bytes + len(value)), b"\0")
        stored_key, spaces = (
            self.stored_key(view, key),
            self.client.page(Query("spaces", space.prefix)),
        )
        if any(it.forgettable for it in spaces.items):
            blank = stand_in(stored_key, ENVELOPE_SALT, blank) + b"@%d" % space.epoch
        return Step(stored_key, blank)


def conflict() -> Refused:
    return Refused(409, "conflict", "this id was already used for another operation")
