"""BLAKE3 digests, and Ed25519 signature verification by the rules of ZIP-215.

The packages `blake3` and `cryptography` do the work if they are installed. Otherwise slower code in
this file does, so that an auditor needs only the standard library to verify a proof. That code
handles only public values, so it does not need to run in constant time.
"""

import hashlib
import struct
from functools import lru_cache
from importlib.util import find_spec
from typing import cast

HAS_LIBRARIES = all(find_spec(name) for name in ("blake3", "cryptography"))
if HAS_LIBRARIES:
    from blake3 import blake3
    from cryptography.exceptions import InvalidSignature
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey


def digest(domain: str, data: bytes) -> bytes:
    """Returns the digest of `data`. `domain` keeps digests of different kinds of data apart."""
    context = f"consortium 1 {domain}"
    if HAS_LIBRARIES:
        return blake3(data, derive_key_context=context).digest()
    return derive(context, data)


def plain_digest(data: bytes) -> bytes:
    """Returns the BLAKE3 hash without a domain, which covers the pieces of a large row."""
    if HAS_LIBRARIES:
        return blake3(data).digest()
    return struct.pack("<8I", *tree(IV, data, 0, ROOT))


# Responses from the same block carry the same certificate.
@lru_cache(maxsize=1024)
def is_signed(key: bytes, signature: bytes, statement: bytes) -> bool:
    """Returns whether members would accept this signature."""
    if HAS_LIBRARIES:
        try:
            Ed25519PublicKey.from_public_bytes(key).verify(signature, statement)
            return True
        except InvalidSignature:
            # OpenSSL rejects some signatures that ZIP-215 accepts. Without the second check, a
            # faulty member could use one to make a valid certificate fail here.
            pass
    return is_signed_by_zip215(key, signature, statement)


# --- BLAKE3, key derivation mode ---

IV = [0x6A09E667, 0xBB67AE85, 0x3C6EF372, 0xA54FF53A]
IV += [0x510E527F, 0x9B05688C, 0x1F83D9AB, 0x5BE0CD19]
ORDER = [2, 6, 3, 10, 7, 0, 4, 13, 1, 11, 12, 5, 9, 14, 15, 8]
MIXES = [(0, 4, 8, 12), (1, 5, 9, 13), (2, 6, 10, 14), (3, 7, 11, 15)]
MIXES += [(0, 5, 10, 15), (1, 6, 11, 12), (2, 7, 8, 13), (3, 4, 9, 14)]
START, END, PARENT, ROOT, CONTEXT, MATERIAL = 1, 2, 4, 8, 32, 64


def compress(key: list[int], block: bytes, counter: int, flags: int) -> list[int]:
    words = list(struct.unpack("<16I", block.ljust(64, b"\0")))
    s = [*key, *IV[:4], counter & 0xFFFFFFFF, counter >> 32, len(block), flags]
    for _ in range(7):
        for i, (a, b, c, d) in enumerate(MIXES):
            for word, left, right in ((words[2 * i], 16, 12), (words[2 * i + 1], 8, 7)):
                s[a] = (s[a] + s[b] + word) & 0xFFFFFFFF
                s[d] = ((s[d] ^ s[a]) >> left | (s[d] ^ s[a]) << 32 - left) & 0xFFFFFFFF
                s[c] = (s[c] + s[d]) & 0xFFFFFFFF
                s[b] = ((s[b] ^ s[c]) >> right | (s[b] ^ s[c]) << 32 - right) & 0xFFFFFFFF
        words = [words[i] for i in ORDER]
    return [s[i] ^ s[i + 8] for i in range(8)]


def tree(key: list[int], data: bytes, first: int, flags: int) -> list[int]:
    """Returns the chaining value of `data`, whose first chunk has the index `first`."""
    if len(data) > 1024:
        left = 1024 << ((len(data) - 1) // 1024).bit_length() - 1
        pair = tree(key, data[:left], first, flags & ~ROOT)
        pair += tree(key, data[left:], first + left // 1024, flags & ~ROOT)
        return compress(key, struct.pack("<16I", *pair), 0, flags | PARENT)
    value, blocks = key, [data[i : i + 64] for i in range(0, len(data), 64)] or [b""]
    for i, block in enumerate(blocks):
        last = END | flags & ROOT if i == len(blocks) - 1 else 0
        value = compress(value, block, first, flags & ~ROOT | (START if i == 0 else 0) | last)
    return value


# A proof has three short inputs for each row, so deriving the key each time would add half again.
@lru_cache(maxsize=32)
def context_key(context: str) -> list[int]:
    return tree(IV, context.encode(), 0, CONTEXT | ROOT)


def derive(context: str, data: bytes) -> bytes:
    return struct.pack("<8I", *tree(context_key(context), data, 0, MATERIAL | ROOT))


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
