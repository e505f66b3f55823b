"""What a client remembers about confidential spaces between calls."""

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, TypeVar

from .answers import ConfidentialSpace

if TYPE_CHECKING:
    from .confidential import EpochKeys

K = TypeVar("K")
V = TypeVar("V")

CACHE_MAX = 4096
"""The most spaces, epochs and names that are cached. A full cache is emptied."""


@dataclass(frozen=True)
class View:
    """A confidential space in one certified state."""

    space: ConfidentialSpace
    height: int
    start: int
    until: float
    """`space.grants` has this client's grants for the epochs from `start` up to this one."""


@dataclass
class Cache:
    """What one reader has learned. Threads share it, and at worst repeat a request."""

    views: dict[bytes, View] = field(default_factory=dict)
    keys: "dict[tuple[bytes, int | None], EpochKeys]" = field(default_factory=dict)
    """Opened grants by the space's id and the epoch. The epoch None has any of them."""
    names: dict[bytes, bytes] = field(default_factory=dict)
    """The keys behind stored keys."""
    awaited: dict[tuple[bytes, int], bool] = field(default_factory=dict)
    """The epochs whose grant has been waited for."""
    impatient_until: float = 0.0
    """Until when the reader does not wait for the envelopes of forgettable values."""


def remember(cache: dict[K, V], key: K, value: V) -> V:
    if len(cache) >= CACHE_MAX:
        cache.clear()
    cache[key] = value
    return value
