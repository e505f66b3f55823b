"""The encryption of confidential spaces: reading keys, epochs, grants and envelopes.

`docs/reference/confidential.md` specifies them and gives the attack behind each check. This module
does not know the ledger, so its caller must take every space, epoch, reading key and signer from
verified state. It needs `cryptography` 48 or later. The construction has had no independent audit.
"""

import hmac
import secrets
from dataclasses import dataclass, field, replace
from typing import Self

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives import hpke
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from .disclosure import (
    CONTENT_BYTES_MAX,
    HEADER,
    HIDDEN,
    KEY_BYTES_MAX,
    LENGTHS,
    PRIVATE,
    TAG_DIGITS,
    VISIBLE,
    ConfidentialError,
    Disclosure,
    Header,
    commitment,
    encode,
    mac,
    padded,
    tag,
    u32,
)

SUITE = b"\x01"
HPKE = hpke.Suite(hpke.KEM.X25519, hpke.KDF.HKDF_SHA256, hpke.AEAD.AES_256_GCM)
GRANT_BYTES = 112
ZERO_NONCE = bytes(12)
PRIME = 2**255 - 19
LOW_ORDER = (
    0,
    1,
    0x00B8495F16056286FDB1329CEB8D09DA6AC49FF1FAE35616AEB8413B7C7AEBE0,
    0x57119FD0DD4E22D8868E1C58C45C44045BEF839C55B1D0B1248C50A3BC959C5F,
    PRIME - 1,
)


@dataclass(frozen=True)
class Space:
    """The public facts about a confidential space, which never change."""

    origin: bytes
    prefix: bytes
    hides_names: bool
    id: bytes

    def __post_init__(self) -> None:
        if not self.prefix.startswith(PRIVATE) or len(self.prefix) > KEY_BYTES_MAX - TAG_DIGITS:
            raise ValueError("the prefix must begin with _private/ and have at most 960 bytes")
        if len(self.origin) != 32:
            raise ValueError("the origin must be a chain id of 32 bytes")


@dataclass(frozen=True)
class Epoch:
    """The public facts about one epoch of a space. Numbers start at 1."""

    number: int
    check: bytes


@dataclass(frozen=True)
class ReadingKey:
    """A reader's public key in its encoded form. Encrypting to it cannot fail."""

    encoded: bytes

    def __post_init__(self) -> None:
        point = int.from_bytes(self.encoded[5:], "little")
        is_suite = len(self.encoded) == 37 and self.encoded.startswith(SUITE)
        if not is_suite or point >= PRIME or point in LOW_ORDER:
            message = "the reading key is invalid: its holder must announce a new one"
            raise ConfidentialError("reading_key", message)

    @property
    def generation(self) -> int:
        """The number with which the holder derives this key from its signing key."""
        return int.from_bytes(self.encoded[1:5], "little")


@dataclass(frozen=True, repr=False)
class Opened:
    """The content of an envelope. `key` is the whole key as the writer gave it."""

    key: bytes
    value: bytes


@dataclass(frozen=True)
class Sealed:
    """What a writer puts on the ledger."""

    stored_key: bytes
    envelope: bytes


class EpochKeys:
    """The secrets with which a reader seals and opens the values of one epoch.

    Get them from `create`, `next_epoch` or `ReadingSecret.open_grant`.
    """

    def __init__(
        self, space: Space, number: int, secret: bytes, name_key: bytes, is_erasable: bool = False
    ) -> None:
        self._secret, self._name_key = secret, name_key
        self._names = HIDDEN if space.hides_names else VISIBLE
        self.is_erasable = is_erasable
        """Whether the space is forgettable. Its id says so, so no member can deny it."""
        label = "erasable space" if is_erasable else "space"
        space_id = mac(name_key, label, space.origin, space.prefix, bytes([self._names]))
        self.space = replace(space, id=space_id)
        self.epoch = Epoch(number, mac(secret, "epoch", space_id, u32(number)))

    @classmethod
    def create(
        cls, origin: bytes, prefix: bytes, *, hides_names: bool = False, is_erasable: bool = False
    ) -> Self:
        """Creates a space and its first epoch on the ledger with the chain id `origin`."""
        space = Space(origin, prefix, hides_names, b"")
        return cls(space, 1, secrets.token_bytes(32), secrets.token_bytes(32), is_erasable)

    def next_epoch(self, current: int | None = None) -> Self:
        """Creates the epoch after `current` or this one. Its secret is independent."""
        number = (current or self.epoch.number) + 1
        return type(self)(
            self.space, number, secrets.token_bytes(32), self._name_key, self.is_erasable
        )

    def grant(self, reader: bytes, key: ReadingKey) -> bytes:
        """Returns a grant for the holder of the public signing key `reader`."""
        point = X25519PublicKey.from_public_bytes(key.encoded[5:])
        info = grant_info(self.space, self.epoch, reader)
        return HPKE.encrypt(self._secret + self._name_key, point, info)

    def stored_key(self, key: bytes) -> bytes:
        """Returns the key under which the ledger stores `key`. It is the same in every epoch."""
        name = self._name_in(key)
        secret = self._name_secret(name)
        return key if secret is None else self.space.prefix + tag(secret, name)

    def seal(self, key: bytes, signer: bytes, value: bytes, nonce: bytes | None = None) -> Sealed:
        """Encrypts a value for a transaction that the public key `signer` will sign.

        Pass the transaction's id as `nonce` if a retry must produce the same bytes.
        """
        stored_key = self.stored_key(key)
        name = self._name_in(key) if self.space.hides_names else b""
        if len(name) + len(value) > CONTENT_BYTES_MAX:
            raise ValueError("a value and its hidden name can have at most 130,938 bytes together")
        nonce = secrets.token_bytes(32) if nonce is None else nonce
        salt = mac(self._secret, "salt", self.epoch.check, nonce, stored_key, public(signer), value)
        opening, cipher = self._derive(salt, stored_key, signer)
        header = Header(self._names, self.epoch.number, salt, b"")
        committed = commitment(Disclosure(opening, None, name, value), header, stored_key, signer)
        head = HEADER.pack(header.names, header.epoch, salt, committed)
        body = LENGTHS.pack(len(name), len(value)) + name + value
        body = body.ljust(padded(len(body)), b"\0")
        return Sealed(stored_key, head + cipher.encrypt(ZERO_NONCE, body, head))

    def open(self, stored_key: bytes, signer: bytes, envelope: bytes) -> Opened:
        """Decrypts the envelope that `signer` wrote to `stored_key`."""
        content = self.disclose(stored_key, signer, envelope)
        key = self.space.prefix + content.name if self.space.hides_names else stored_key
        return Opened(key, content.value)

    def disclose(self, stored_key: bytes, signer: bytes, envelope: bytes) -> Disclosure:
        """Decrypts an envelope, and returns what an outsider needs to verify its content."""
        self._name_in(stored_key)
        header = Header.read(envelope)
        if header.epoch != self.epoch.number:
            message = f"the envelope needs the grant for epoch {header.epoch}"
            raise ConfidentialError("other_epoch", message)
        opening, cipher = self._derive(header.salt, stored_key, public(signer))
        message = "the envelope does not open: ask its signer to write the value again"
        unreadable = ConfidentialError("envelope_unreadable", message)
        try:
            body = cipher.decrypt(ZERO_NONCE, envelope[HEADER.size :], envelope[: HEADER.size])
            name_bytes, value_bytes = LENGTHS.unpack_from(body)
            name_end = LENGTHS.size + name_bytes
            value_end = name_end + value_bytes
            name, value = body[LENGTHS.size : name_end], body[name_end:value_end]
            content = Disclosure(opening, self._name_secret(name), name, value)
            # A reader makes all of an outsider's checks, so that both see the same value.
            key = content.verify(stored_key, signer, envelope)
        except (InvalidTag, ConfidentialError):
            raise unreadable from None
        is_padded = value_end <= len(body) and not any(body[value_end:])
        is_placed = key.startswith(self.space.prefix) and self.stored_key(key) == stored_key
        if not (is_padded and is_placed and header.names == self._names):
            raise unreadable
        return content

    def _name_in(self, key: bytes) -> bytes:
        if not key.startswith(self.space.prefix) or len(key) > KEY_BYTES_MAX:
            raise ValueError("the key must have its space's prefix and at most 1,024 bytes")
        return key[len(self.space.prefix) :]

    def _name_secret(self, name: bytes) -> bytes | None:
        return mac(self._name_key, "name", self.space.id, name) if self.space.hides_names else None

    def _derive(self, salt: bytes, stored_key: bytes, signer: bytes) -> tuple[bytes, AESGCM]:
        """Returns the opening and the cipher of one envelope."""
        fields = (self.epoch.check, salt, stored_key, signer)
        return mac(self._secret, "opening", *fields), AESGCM(mac(self._secret, "cipher", *fields))


@dataclass(frozen=True)
class ReadingSecret:
    """The secret half of a reading key. It can open grants, but it cannot sign."""

    public: ReadingKey
    _secret: X25519PrivateKey = field(repr=False)

    @classmethod
    def derive(cls, seed: bytes, generation: int = 0) -> Self:
        """Derives a reading key from the seed of an Ed25519 signing key."""
        secret = derive_key_pair(mac(seed, "reading key", SUITE, u32(generation)))
        point = secret.public_key().public_bytes_raw()
        return cls(ReadingKey(SUITE + u32(generation) + point), secret)

    def open_grant(self, space: Space, epoch: Epoch, reader: bytes, grant: bytes) -> EpochKeys:
        """Opens a grant for the holder of the public signing key `reader`."""
        info = grant_info(space, epoch, reader)
        message = "the grant does not open with this reading key: ask the owner for a new grant"
        unreadable = ConfidentialError("grant_unreadable", message)
        if len(grant) != GRANT_BYTES:
            raise unreadable
        try:
            both = HPKE.decrypt(grant, self._secret, info)
        except (InvalidTag, ValueError):
            raise unreadable from None
        keys = EpochKeys(space, epoch.number, both[:32], both[32:])
        if keys.space != space:
            keys = EpochKeys(space, epoch.number, both[:32], both[32:], is_erasable=True)
        if keys.space != space or keys.epoch != epoch:
            message = "the grant contains the wrong secrets: ask the owner for a new grant"
            raise ConfidentialError("grant_mismatch", message)
        return keys


def public(key: bytes) -> bytes:
    """Rejects a key in another form, such as hex, with which nobody could open the result."""
    if len(key) != 32:
        raise ValueError("a public signing key must have 32 bytes")
    return key


def grant_info(space: Space, epoch: Epoch, reader: bytes) -> bytes:
    return encode("grant", space.id, u32(epoch.number), epoch.check, public(reader))


def derive_key_pair(material: bytes) -> X25519PrivateKey:
    """`DeriveKeyPair` of RFC 9180, section 7.1.3, which `cryptography` does not offer."""
    suite = b"HPKE-v1KEM\x00\x20"
    extracted = hmac.digest(b"", suite + b"dkp_prk" + material, "sha256")
    expanded = hmac.digest(extracted, b"\x00\x20" + suite + b"sk\x01", "sha256")
    return X25519PrivateKey.from_private_bytes(expanded)
