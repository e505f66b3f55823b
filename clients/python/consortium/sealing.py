"""Turns a write with plain keys and values into one that may be sent, and submits it.

Invariants:
- Values are sealed only with the epoch that `Keyring.current` has just confirmed, unless the same
  bytes have been signed before.
- A condition on a value becomes a condition on the version that has that value.
- With an id, the same input gives the same bytes, so a repeated write executes once.
- A stand-in is sent only if its envelope can be uploaded, or if it has executed already.
"""

import hashlib
import warnings
from collections.abc import Mapping
from contextlib import suppress
from itertools import count, product

from . import erasable, first_attempt, ids, terms
from .disclosure import (
    ENVELOPE_SALT,
    HIDDEN,
    PRIVATE,
    SEALED_STAND_IN,
    VISIBLE,
    ConfidentialError,
    envelope_bytes,
    sealed_epoch,
)
from .encoding import part, u
from .errors import AccessError, EpochWarning, Refused, Rejected
from .first_attempt import FirstAttempt, Outcome, has_executed, has_succeeded, outcome_of, settle
from .former_keys import listed_keys, listing_former_keys
from .guard import Guard
from .ids import conflict
from .interface import ClientInterface
from .opening import Opener
from .operations import CAS, DELETE, PUT
from .parallel import alongside
from .proofs import Result
from .records import Query, stand_in
from .salting import Salter
from .space_cache import View
from .space_search import Found
from .terms import Step, Transaction

NO_VERSION = 2**64 - 1
"""No key ever has this version, so a condition on it is false."""
EPOCHS_MAX = 3
"""How many epochs are tried for a forgettable value, whose history does not show its epoch."""


def is_confidential(client: ClientInterface, plain: bytes) -> bool:
    transaction = terms.transaction_of(terms.decode(plain)) if PRIVATE in plain else None
    return transaction is not None and any(
        Opener(client).is_needed(it.key) for it in transaction.steps
    )


def submit(
    client: ClientInterface,
    plain: bytes,
    id: str | None,
    forgettable: Mapping[bytes, Found] | None = None,
    guard: Guard | None = None,
) -> Result:
    """Submits a put, a deletion, a compare-and-set, a transaction or a proposal.

    `forgettable` has the spaces of the keys whose values are salted instead of encrypted, and
    `guard` is the check that has found them.
    """
    guard = guard or Guard(client)
    if not (forgettable or is_confidential(client, plain)):
        return client._submit(plain, id, guard)

    if given := terms.transaction_of(terms.decode(plain)):
        guard.before_sealing(given.steps)

    write = Write(client, plain, id, forgettable)
    for attempt in count(1):
        try:
            return write.send(attempt, guard if attempt == 1 else Guard(client))
        except Rejected as error:
            if plain[0] == CAS and error.code == "unmet":
                error.code, error.args = "mismatch", ("mismatch",)
            is_stale = error.code == "stale_epoch" and attempt < ids.ATTEMPTS_MAX
            if not (is_stale and has_new_epoch(client, error.result.operation)):
                raise
        except Refused as error:
            if not write.was_sealed_again(attempt, error):
                raise
            continue
        why = "a confidential write was sealed again, because its space has started a new epoch"
        risk = "a reader that was just removed can open the rejected attempt"
        # The level points at the caller of `Client.put`.
        warnings.warn(f"{why}; {risk}", EpochWarning, 3)
    raise AssertionError("the last attempt returns or raises")


class Write:
    """The attempts of one write that has confidential or forgettable values."""

    def __init__(
        self,
        client: ClientInterface,
        plain: bytes,
        id: str | None,
        forgettable: Mapping[bytes, Found] | None = None,
    ) -> None:
        self._client, self._plain, self._id = client, plain, id
        self._forgettable = forgettable or {}
        name = None if id is None else hashlib.sha256(id.encode()).digest()
        self._is_erasable = id is not None and Sealer(client).has_erasable_key(plain)
        # The other envelopes stay, so their nonce must not depend on a forgettable value.
        self._full_nonce = name and name + hashlib.sha256(plain).digest()
        self._nonce = name if self._is_erasable or forgettable else self._full_nonce

    def send(self, attempt: int, guard: Guard) -> Result:
        client = self._client
        id = None if self._id is None else ids.id_of_attempt(self._id, attempt)
        sealed = b""
        try:
            with listing_former_keys(client, id), alongside(guard.prepare) as [prepared]:
                sealer = self._sealer(id, client._saved_operation(id))
                sealed = sealer.seal(self._plain)
                prepared.result()
            sealer.require_deliverable(id)
            return self._finish(sealer, outcome_of(lambda: client._submit(sealed, id, guard)))
        except Refused as error:
            # A condition cannot read the value of a closed key any more.
            if id is None or error.code not in ("conflict", "closed"):
                raise
            first = first_attempt.find(client, id, guesses(client, sealed))
            if not first:
                raise error if error.code == "closed" else ids.id_in_use() from None
        return self._repeat(id, first)

    def was_sealed_again(self, attempt: int, error: Refused) -> bool:
        """Returns whether there is a later attempt. A result that is gone shows no new epoch."""
        is_open = error.code in ("already_rejected", "id_in_use") and attempt < ids.ATTEMPTS_MAX
        if self._id is None or not is_open:
            return False
        return first_attempt.is_id_used(self._client, ids.id_of_attempt(self._id, attempt + 1))

    def _repeat(self, id: str, first: FirstAttempt) -> Result:
        """Seals the write like its `first` attempt, which it must then equal."""
        if not terms.transaction_of(terms.decode(first.operation)):
            raise conflict()
        sealer = self._sealer(id, first.operation, first)
        try:
            sealed = sealer.seal(self._plain)
        except ConfidentialError as error:
            # A new key may not have been granted the epoch of its predecessor's write.
            raise ids.id_in_use() from error
        if sealed != first.operation:
            raise conflict()
        sealer.require_deliverable(id)
        return self._finish(sealer, first_attempt.repeat(self._client, id, first))

    def _sealer(
        self, id: str | None, earlier: bytes, first: FirstAttempt | None = None
    ) -> "Sealer":
        client, saved = self._client, terms.transaction_of(terms.decode(earlier))
        sealer = Sealer(client, self._nonce, saved, first.signer if first else "")
        if self._forgettable:
            first = first or FirstAttempt(client._own_key().public, earlier, None)
            sealer.salter = Salter(client, self._forgettable, id, first)
            sealer.other_nonce = self._full_nonce
        if id is not None and self._is_erasable:
            sealer.resume(id)
        return sealer

    def _finish(self, sealer: "Sealer", outcome: Outcome) -> Result:
        if sealer.salter:
            sealer.salter.deliver(outcome)
        if has_succeeded(outcome):
            height = outcome.height if isinstance(outcome, Result) else self._client._seen
            sealer.deliver(height, is_proposed=self._plain.startswith(terms.PROPOSE))
        if has_executed(outcome):
            sealer.finish()
        return settle(outcome)


def guesses(client: ClientInterface, sealed: bytes) -> list[bytes]:
    """Returns what `sealed` would be if it had made one of this name's newest versions."""
    write = terms.transaction_of(terms.decode(sealed))
    changes = write.changes if write else ()
    step = next((it for it in changes if it.key.startswith(PRIVATE) and it.value), None)
    if not (write and step and step.value):
        return []
    try:
        versions = client.page(Query("history", step.key)).items
    except (AccessError, Refused):
        return []

    signers = [client._own_key().public, *listed_keys(client)]
    own = [it for it in versions if it.client in signers and it.value]
    found = []
    for version, suffix in product(own[: first_attempt.GUESSES_MAX], epoch_suffixes(step.value)):
        change = Step(step.key, version.value + suffix)
        before = Step(step.key, None, version.version - 1)
        conditions = (
            before if it.key == step.key and it.version is not None else it
            for it in write.conditions
        )
        guess = Transaction(
            tuple(conditions), tuple(change if it is step else it for it in changes)
        )
        found.append(assemble(sealed, guess))
    return found


def epoch_suffixes(value: bytes) -> list[bytes]:
    """Returns what may have followed the stored form of `value` in the first attempt.

    The ledger stores a stand-in without the epoch that follows it in an operation.
    """
    if found := SEALED_STAND_IN.fullmatch(value):
        return [b"@%d" % epoch for epoch in range(int(found[2]), 0, -1)[:EPOCHS_MAX]]
    return [b""]


def assemble(like: bytes, sealed: Transaction) -> bytes:
    """Encodes `sealed` in the form of the operation `like`, or else as a transaction."""
    if proposal := (terms.decode(like) or {}).get("propose"):
        return terms.propose(proposal["parties"], proposal["seconds"], sealed)
    if like[0] == DELETE:
        return like[:1] + part(sealed.changes[0].key)
    if like[0] == PUT or (like[0] == CAS and sealed.conditions[0] == Step(sealed.changes[0].key)):
        absent = b"\0" if like[0] == CAS else b""
        change = sealed.changes[0]
        return like[:1] + part(change.key) + absent + part(change.value or b"")
    return sealed.to_bytes()


def has_new_epoch(client: ClientInterface, sealed: bytes) -> bool:
    transaction = terms.transaction_of(terms.decode(sealed))
    for step in transaction.changes if transaction else ():
        if step.key.startswith(PRIVATE) and (epoch := sealed_epoch(step.value)):
            view = Opener(client).load(step.key, epoch)
            if view and view.space.epoch > epoch:
                return True
    return False


class Sealer(Opener):
    """Seals one operation. `saved` was signed with the same id, by `signer` or else by this key."""

    def __init__(
        self,
        client: ClientInterface,
        nonce: bytes | None = None,
        saved: Transaction | None = None,
        signer: str = "",
    ) -> None:
        super().__init__(client)
        self._nonce, self._saved, self._signer = nonce, saved, signer
        self.salter: Salter | None = None
        """Handles the keys that are forgettable, but not confidential."""
        self.other_nonce: bytes | None = None
        """The nonce with which another client may have sealed `saved`."""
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

    def require_deliverable(self, id: str | None) -> None:
        """Fails if a saved attempt could still execute, but its envelopes cannot be computed."""
        if id is None or not self._repeated:
            return

        client = self.client
        key = client._own_key()
        if not key.saved_operation(client.genesis.chain, id):
            return
        proved = ids.executed(client._members, client.genesis, key.public, key._sequence(id))
        if proved or first_attempt.is_id_used(client, id):
            return

        message = (
            "the ledger does not know the first attempt with this id, and its erasable values can "
            "no longer be uploaded, so nothing more was written. Check the history of its keys, "
            "and repeat the write with a new id if it has had no effect."
        )
        raise Refused(410, "expired", message)

    def deliver(self, height: int, *, is_proposed: bool) -> None:
        """Uploads the forgettable values of a successful operation."""
        for key, envelope in self._envelopes.items():
            erasable.upload(self.client, key, envelope, is_proposed)
        signer = self._signer or self.client._own_key().public
        for step, value in self._repeated:
            try:
                opened = self._open(step.key, step.value or b"", signer, None, height)
                if opened.value != value:
                    raise conflict()
            except Refused as error:
                if error.code != "closed":
                    raise
            except erasable.NotHeld as error:
                if error.reason == "not_found":
                    raise

    def finish(self) -> None:
        if self._pending[1]:
            self.pins.remove(self._pending[1])

    def seal(self, plain: bytes) -> bytes:
        return self._sized(self._seal(plain))

    def _sized(self, sealed: bytes) -> bytes:
        if not self.salter:
            return erasable.sized(sealed, self._longest_bytes)

        # Whether an attempt declares a size class depends on its client and on the format then.
        write = terms.transaction_of(terms.decode(sealed))
        if self._saved and write:
            rest = self._saved.conditions[len(write.conditions) :]
            declared = (step for step in rest if step.key.startswith(b"_size/"))
            return Transaction((*write.conditions, *declared), write.changes).to_bytes()
        if self._longest_bytes:
            return sealed
        return erasable.with_size_class(sealed, self.salter.longest_bytes)

    def _seal(self, plain: bytes) -> bytes:
        given = terms.transaction_of(terms.decode(plain))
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
        return assemble(plain, Transaction(tuple(conditions), tuple(changes)))

    def _known(self, key: bytes) -> View | None:
        return next((it for it in self._views if key.startswith(it.space.prefix)), None)

    def _put(self, at: int, key: bytes, value: bytes) -> Step:
        if self.salter and key in self.salter.spaces:
            saved = self._saved.changes[at] if self._saved else None
            return self.salter.written(key, value, saved)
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
        signer = bytes.fromhex(self._signer or self.client._own_key().public)
        sealed = keys.seal(
            key, signer, value, self._pending[0] if keys.is_erasable else self._nonce
        )
        if not keys.is_erasable:
            if before and before != sealed.envelope and self.other_nonce:
                sealed = keys.seal(key, signer, value, self.other_nonce)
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
        if self.salter and step.key in self.salter.spaces and step.value is not None:
            before = self._saved.conditions[at] if self._saved else None
            return self.salter.expected(step.key, step.value, before)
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
