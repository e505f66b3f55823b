"""The public parts of a confidential value: the header of its envelope, and its disclosure.

`docs/reference/confidential.md` specifies both. Verifying a disclosure needs only HMAC-SHA-256.
"""

import hmac
import struct
from dataclasses import dataclass
from typing import Self

from .errors import Error

PRIVATE = b"_private/"
"""The prefix of every confidential space. Never send a plain value for a key under it."""

CONTENT_BYTES_MAX = 130_938
"""The most bytes that a value and its hidden name can have together."""

VISIBLE, HIDDEN = 1, 2
KEY_BYTES_MAX = 1024
TAG_DIGITS = 64
HEADER = struct.Struct("<BI32s32s")
LENGTHS = struct.Struct("<HI")
GCM_TAG_BYTES = 16
ENVELOPE_SALT = bytes(32)
"""The salt of an envelope's stand-in in a forgettable space. The envelope has its own."""


class ConfidentialError(Error):
    """A confidential value cannot be sealed or opened. docs/use/confidential.md has the codes."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(message)
        self.code = code


def u32(number: int) -> bytes:
    return number.to_bytes(4, "little")


def encode(label: str, *fields: bytes) -> bytes:
    parts = (b"consortium confidential 1", label.encode(), *fields)
    return b"".join(u32(len(part)) + part for part in parts)


def mac(key: bytes, label: str, *fields: bytes) -> bytes:
    # HMAC treats some keys of different lengths as equal, which would weaken the commitments.
    if len(key) != 32:
        raise ValueError("a secret must have 32 bytes")
    return hmac.digest(key, encode(label, *fields), "sha256")


def tag(name_secret: bytes, name: bytes) -> bytes:
    return mac(name_secret, "tag", name).hex().encode()


def padded(length: int) -> int:
    """Rounds a length up to one of 16 sizes between two powers of two, in whole blocks of 64."""
    unit = max(64, (1 << (length - 1).bit_length()) // 32)
    return min(length + -length % unit, LENGTHS.size + CONTENT_BYTES_MAX)


def envelope_bytes(content_bytes: int) -> int:
    """Returns the size of the envelope for a name and a value."""
    return HEADER.size + padded(LENGTHS.size + content_bytes) + GCM_TAG_BYTES


def is_envelope(value: bytes) -> bool:
    """Returns whether `value` has the form of an envelope."""
    body = len(value) - HEADER.size - GCM_TAG_BYTES
    return body > 0 and padded(body) == body and value[0] in (VISIBLE, HIDDEN)


@dataclass(frozen=True)
class Header:
    """The part of an envelope that everyone can read."""

    names: int
    epoch: int
    salt: bytes
    commitment: bytes

    @classmethod
    def read(cls, envelope: bytes) -> Self:
        """Reads the header, and checks that `envelope` has the form of an envelope."""
        if not is_envelope(envelope):
            raise ConfidentialError("not_envelope", "the value is not an envelope")
        return cls(*HEADER.unpack_from(envelope))


@dataclass(frozen=True, repr=False)
class Disclosure:
    """A claim about the content of one envelope. Trust it only after `verify`."""

    opening: bytes
    name_secret: bytes | None
    name: bytes
    value: bytes

    def verify(self, stored_key: bytes, signer: bytes, envelope: bytes) -> bytes:
        """Checks that `signer` committed to this value, and returns the key as the writer gave it.

        All three arguments must come from a verified proof.
        """
        header = Header.read(envelope)
        prefix = stored_key[:-TAG_DIGITS] if header.names == HIDDEN else stored_key
        if header.names == HIDDEN:
            secret = self.name_secret or b""
            is_named = len(secret) == 32 and stored_key == prefix + tag(secret, self.name)
        else:
            is_named = self.name_secret is None and not self.name
        content = len(self.name) + len(self.value)
        if not (
            is_named
            and prefix.startswith(PRIVATE)
            and len(prefix + self.name) <= KEY_BYTES_MAX
            and content <= CONTENT_BYTES_MAX
            and len(envelope) == envelope_bytes(content)
            and len(self.opening) == 32
            and header.commitment == commitment(self, header, stored_key, signer)
        ):
            message = "the disclosed value is not the one in the envelope"
            raise ConfidentialError("disclosure", message)
        return prefix + self.name


def commitment(content: Disclosure, header: Header, stored_key: bytes, signer: bytes) -> bytes:
    public = (bytes([header.names]), u32(header.epoch), header.salt, stored_key, signer)
    return mac(content.opening, "commit", *public, content.name, content.value)
