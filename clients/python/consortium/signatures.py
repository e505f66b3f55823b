"""Signs and checks reading keys and lists of readers, so that a proof alone is not enough for them.

A quorum of members can certify any state, but cannot sign for a reader. What was stored before
format 4 has no signature. It is compared with what this client remembers, and is accepted only
with a warning.
"""

from collections.abc import Iterable

from . import terms
from .answers import AnnouncedKey, StoredSignature
from .crypto import is_signed
from .disclosure import ConfidentialError
from .encoding import fixed, part, statement
from .errors import Rejected, warn_signer
from .interface import ClientInterface
from .pins import KnownKey, Pins, ReaderList
from .records import Query
from .terms import Readers


def key_statement(holder: str, key: bytes) -> bytes:
    return statement("readers", fixed(holder), b"\0", part(key))


def has_signed(stored: list[StoredSignature], signer: str, said: bytes) -> bool:
    return any(
        it.signer == signer and is_signed(fixed(signer), it.signature, said) for it in stored
    )


def warn_of_unsigned(now: ReaderList) -> None:
    warn_signer(
        f"the readers of {now.prefix!r} are not signed, so this client relies on the members for "
        "them. The owner can sign them by starting an epoch"
    )


class Signatures:
    """The checks of one client, which must have a key."""

    def __init__(self, client: ClientInterface) -> None:
        self._client, self._key, genesis = client, client._own_key(), client.genesis
        older = self._key.pin_folder(genesis.predecessor) if genesis.predecessor else None
        self.pins = Pins(self._key.pin_folder(genesis.chain), older)
        # The members could deny an upgrade, so only the genesis file can rule out unsigned data.
        self._is_strict = genesis.format >= 4 and not genesis.predecessor

    def check_list(self, now: ReaderList) -> None:
        """Raises unless `now` follows from what the client remembers, and then remembers it."""
        if not self.pins.has(now, self._key.public):
            signer = self._signer_of(now)
            self.pins.advance(now, signer, self._key.public, self._is_strict)
            if not signer:
                warn_of_unsigned(now)

    def trust(self, now: ReaderList) -> None:
        """Accepts `now` and the reading keys of its readers."""
        signer = self._signer_of(now)
        self.pins.update(now, bool(signer), signer, is_trusted=True)
        if not signer:
            warn_of_unsigned(now)
        for holder, key in self._unknown_keys(self._announced(now.readers)).items():
            known, is_acceptable = self.pins.reading_key(holder), key.signed or not self._is_strict
            # The user has not seen the reading keys, so this must not undo a signature.
            if known and known.signed:
                is_acceptable = key.signed and key.generation >= known.generation
            if is_acceptable:
                self._remember(holder, now.readers[holder], key)

    def sign_list(self, now: ReaderList) -> bytes:
        """Returns the signature of `now`, after making sure that our own reading key is signed."""
        self.announce()
        return self._key._sign_about_readers(now.statement)

    def announce(self, *, is_replaced: bool = False) -> int:
        """Announces and signs the reading key, and returns its generation."""
        own = self._key.public
        shown = next(iter(self._announced([own])), None)
        generation = shown.generation + is_replaced if shown else 0
        # The key is derived again, because we must never sign what the members show.
        key = self._key.reading_secret(generation).public.encoded
        said, is_new = key_statement(own, key), is_replaced or not shown
        if not is_new and has_signed(self._stored([fixed(own)]), own, said):
            return generation

        signature = self._key._sign_about_readers(said)
        try:
            self._client.submit(terms.signed(terms.ANNOUNCE + key, signature))
        except Rejected:
            # Another call may have announced the same key in the meantime.
            if all(it.key != key for it in self._announced([own])):
                raise
        return generation

    def recipients(self, prefix: bytes, readers: Readers, present: Readers) -> list[AnnouncedKey]:
        """Returns the checked reading keys of `readers`. The space has the readers `present`."""
        found = self._announced(readers)
        advice = "it must call announce_reading_key(), or run consortium reading-key announce"
        for holder in sorted(readers.keys() - {it.stamp.client for it in found}):
            message = f"{readers[holder]} has no reading key: {advice}"
            raise ConfidentialError("no_reading_key", message)
        for holder, now in self._unknown_keys(found).items():
            name, known = readers[holder], self.pins.reading_key(holder)
            other = known if known and known.key != now.key else None
            is_own, was_signed = holder == self._key.public, other and other.signed
            if not now.signed and (self._is_strict or is_own or was_signed):
                what = f"the members show a reading key for {name} that {name} has not signed"
                raise ConfidentialError("no_reading_key", f"{what}: {advice}")
            if other and other.signed and now.generation < other.generation:
                what = f"the members show an older reading key of {name} than this client has seen"
                advice = f"if the ledger was restored, {name} must replace its reading key again"
                raise ConfidentialError("changed", f"{what}: {advice}")
            if other and not now.signed:
                what = f"{name} now has the unsigned reading key {now.key}"
                space = repr(prefix) if holder in present else "a space that it reads"
                advice = f"if it confirms that, trust {space}, or delete the pin key-{holder}.json"
                raise ConfidentialError("changed", f"{what}: {advice}")
            self._remember(holder, name, now)
        return found

    def _announced(self, holders: Iterable[str]) -> list[AnnouncedKey]:
        keys = bytes.fromhex("".join(holders))
        return list(self._client.page(Query("reading-keys", keys)).items) if keys else []

    def _stored(self, subjects: list[bytes]) -> list[StoredSignature]:
        return list(self._client.page(Query("signatures", b"".join(subjects))).items)

    def _signer_of(self, now: ReaderList) -> str | None:
        stored = self._stored([now.id])
        return next((key for key in now.readers if has_signed(stored, key, now.statement)), None)

    def _unknown_keys(self, found: list[AnnouncedKey]) -> dict[str, KnownKey]:
        """Returns those of `found` that are neither our own nor remembered exactly as they are."""

        def is_settled(it: AnnouncedKey) -> bool:
            if it.stamp.client == self._key.public:
                return self._key.reading_secret(it.generation).public.encoded == it.key
            signed = KnownKey(it.key.hex(), it.generation, True)
            return self.pins.reading_key(it.stamp.client) == signed

        unsettled, unknown = {it.stamp.client: it for it in found if not is_settled(it)}, {}
        stored = self._stored([fixed(holder) for holder in unsettled]) if unsettled else []
        for holder, it in unsettled.items():
            signed = has_signed(stored, holder, key_statement(holder, it.key))
            now = KnownKey(it.key.hex(), it.generation, signed)
            if self.pins.reading_key(holder) != now:
                unknown[holder] = now
        return unknown

    def _remember(self, holder: str, name: str, key: KnownKey) -> None:
        if not key.signed:
            warn_signer(
                f"{name} has not signed its reading key {key.key}, so this client relies on the "
                f"members for it. {name} can sign it by announcing it again"
            )
        self.pins.remember_reading_key(holder, key)
