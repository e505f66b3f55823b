"""What a reader can do with its key and stray bytes, which the client offers no call for.

It follows docs/reference/confidential.md, but only for a space whose names are visible.
"""

import hmac
from typing import Any, NamedTuple

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives import hpke
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from consortium.disclosure import (
    HEADER,
    LENGTHS,
    VISIBLE,
    Disclosure,
    Header,
    commitment,
    encode,
    mac,
    padded,
    u32,
)

ZERO_NONCE = bytes(12)


class Epoch(NamedTuple):
    number: int
    check: bytes
    secret: bytes

    def seal(self, key: bytes, signer: bytes, value: bytes, nonce: bytes) -> bytes:
        salt = mac(self.secret, "salt", self.check, nonce, key, signer, value)
        opening = mac(self.secret, "opening", self.check, salt, key, signer)
        header = Header(VISIBLE, self.number, salt, b"")
        committed = commitment(Disclosure(opening, None, b"", value), header, key, signer)

        head = HEADER.pack(VISIBLE, self.number, salt, committed)
        body = LENGTHS.pack(0, len(value)) + value
        body = body.ljust(padded(len(body)), b"\0")
        return head + self._cipher(salt, key, signer).encrypt(ZERO_NONCE, body, head)

    def open(self, key: bytes, signer: bytes, envelope: bytes) -> bytes | None:
        """Returns the value, or None if `envelope` is not one of this key and epoch."""
        head, sealed = envelope[: HEADER.size], envelope[HEADER.size :]
        if not sealed:
            return None

        _, _, salt, _ = HEADER.unpack(head)
        try:
            body = self._cipher(salt, key, signer).decrypt(ZERO_NONCE, sealed, head)
        except InvalidTag:
            return None
        _, value_bytes = LENGTHS.unpack_from(body)
        return body[LENGTHS.size : LENGTHS.size + value_bytes]

    def _cipher(self, salt: bytes, key: bytes, signer: bytes) -> AESGCM:
        return AESGCM(mac(self.secret, "cipher", self.check, salt, key, signer))


def open_grant(space_id: str, grant: dict[str, Any], seed: bytes, reader: bytes) -> Epoch:
    """Opens a grant from `/v1/confidential` with the seed of the signing key `reader`."""
    # This is `DeriveKeyPair` of RFC 9180, section 7.1.3, which `cryptography` does not offer.
    material = mac(seed, "reading key", b"\1", u32(grant["generation"]))
    kem = b"HPKE-v1KEM\x00\x20"
    extracted = hmac.digest(b"", kem + b"dkp_prk" + material, "sha256")
    expanded = hmac.digest(extracted, b"\x00\x20" + kem + b"sk\x01", "sha256")
    reading_key = X25519PrivateKey.from_private_bytes(expanded)

    check = bytes.fromhex(grant["check"])
    info = encode("grant", bytes.fromhex(space_id), u32(grant["epoch"]), check, reader)
    suite = hpke.Suite(hpke.KEM.X25519, hpke.KDF.HKDF_SHA256, hpke.AEAD.AES_256_GCM)
    secrets = suite.decrypt(bytes.fromhex(grant["grant"]), reading_key, info)
    return Epoch(grant["epoch"], check, secrets[:32])
