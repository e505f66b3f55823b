"""BLAKE3 digests, and Ed25519 signature verification by the rules of ZIP-215.

`cryptography` has stricter rules, so the arithmetic in this file checks the signatures that it
rejects. That code handles only public values, so it does not need to run in constant time.
"""

import hashlib
from functools import lru_cache
from typing import cast

from blake3 import blake3
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey


def digest(domain: str, data: bytes) -> bytes:
    """Returns the digest of `data`. `domain` keeps digests of different kinds of data apart."""
    return blake3(data, derive_key_context=f"consortium 1 {domain}").digest()


def plain_digest(data: bytes) -> bytes:
    """Returns the BLAKE3 hash without a domain, which covers the pieces of a large row."""
    return blake3(data).digest()


# Responses from the same block carry the same certificate.
@lru_cache(maxsize=1024)
def is_signed(key: bytes, signature: bytes, statement: bytes) -> bool:
    """Returns whether members would accept this signature."""
    try:
        Ed25519PublicKey.from_public_bytes(key).verify(signature, statement)
    except InvalidSignature:
        # Without this, a faulty member could make a valid certificate fail here.
        return is_signed_by_zip215(key, signature, statement)
    return True


# --- Ed25519 verification according to ZIP-215 ---

P = 2**255 - 19
ELL = 2**252 + 27742317777372353535851937790883648493
D = -121665 * pow(121666, -1, P) % P
HALF = pow(2, (P - 1) // 4, P)


Point = tuple[int, int, int, int]


def point(data: bytes) -> Point | None:
    """Decodes a point, also from a non-canonical encoding. Returns None if it is off the curve."""
    y = int.from_bytes(data, "little")
    sign, y = y >> 255, (y & (1 << 255) - 1) % P
    square = (y * y - 1) * pow(D * y * y + 1, -1, P) % P
    x = pow(square, (P + 3) // 8, P)
    if x * x % P != square:
        x = x * HALF % P
    if x * x % P != square:
        return None
    x = P - x if x & 1 != sign else x
    return x % P, y, 1, x * y % P


def add(p: Point, q: Point) -> Point:
    a, b = (p[1] - p[0]) * (q[1] - q[0]), (p[1] + p[0]) * (q[1] + q[0])
    c, d = 2 * p[3] * q[3] * D, 2 * p[2] * q[2]
    e, f, g, h = b - a, d - c, d + c, b + a
    return e * f % P, g * h % P, f * g % P, e * h % P


def times(n: int, p: Point) -> Point:
    total: Point = (0, 1, 1, 0)
    while n:
        total, p, n = add(total, p) if n & 1 else total, add(p, p), n >> 1
    return total


BASE = cast(Point, point((4 * pow(5, -1, P) % P).to_bytes(32, "little")))


def is_signed_by_zip215(key: bytes, signature: bytes, statement: bytes) -> bool:
    a, r, s = point(key), point(signature[:32]), int.from_bytes(signature[32:], "little")
    if a is None or r is None or s >= ELL:
        return False
    k = int.from_bytes(hashlib.sha512(signature[:32] + key + statement).digest(), "little") % ELL
    left, right = times(8 * s, BASE), times(8, add(r, times(k, a)))
    return all((left[i] * right[2] - right[i] * left[2]) % P == 0 for i in (0, 1))
