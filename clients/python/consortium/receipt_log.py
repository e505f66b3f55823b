"""Verifies that several receipts are in the receipt log, which is a Merkle tree (RFC 9162)."""

import struct
from bisect import bisect_left
from hashlib import sha256
from itertools import pairwise

from .encoding import fixed
from .errors import need

RECEIPT = struct.Struct("<BQQ32sQ32sI32s")
"""A receipt's format, sequence, height, client, client's sequence, group, index and outcome."""
NOT_IN_LOG = "the receipts are not in the certified log"


def check_receipts(
    log: tuple[int, bytes], places: list[int], receipts: list[bytes], path: list[str]
) -> list[list[str]]:
    """Checks that the log with this size and root has each receipt at its place.

    `path` has the hash of each subtree that contains none of the receipts, from left to right.
    Returns each receipt's own Merkle path in hex, as a proof file has it.
    """
    (size, root), unused = log, map(fixed, path)
    need(places and all(a < b for a, b in pairwise([-1, *places, size])), NOT_IN_LOG)
    own: list[list[str]] = [[] for _ in places]

    def fold(low: int, high: int, first: int, end: int) -> bytes:
        """Returns the root of the leaves from `low` up to `high`, which has `places[first:end]`."""
        if first == end:
            subtree = next(unused, b"")
            need(subtree, "the Merkle path is too short")
            return subtree
        if high - low == 1:
            return sha256(b"\0" + receipts[first]).digest()
        middle = low + (1 << (high - low - 1).bit_length() - 1)
        split = bisect_left(places, middle, first, end)
        left, right = fold(low, middle, first, split), fold(middle, high, split, end)
        for paths, sibling in ((own[first:split], right.hex()), (own[split:end], left.hex())):
            for each in paths:
                each.append(sibling)
        return sha256(b"\1" + left + right).digest()

    need(fold(0, size, 0, len(places)) == root and next(unused, None) is None, NOT_IN_LOG)
    return own
