"""What the calls on entries return. See docs/use/entries.md."""

from dataclasses import dataclass, field
from typing import Any, Literal

from .errors import Error
from .exact_json import parse_json
from .private_fields import groups_in
from .results import Result

Content = Literal["value", "absent", "forgotten", "unreadable", "closed", "withheld"]


@dataclass(frozen=True, kw_only=True)
class Entry:
    """A key with its content, and the facts about the write that gave it that content.

    Those facts are missing if no write is known. They are also missing if a read can prove only
    the value, which is so with the application `kv` and with a token that may read only a prefix.
    """

    key: bytes
    """The key as its writer gave it, or the stored key if a hidden name is unknown."""
    stored_key: bytes
    """The key as the ledger stores it, which differs in a space that hides names."""
    content: Content
    problem: str | None = None
    """Why the content is `unreadable`."""
    version: int | None = None
    """The number for `if_version`, which is 0 if the key has never been written. A follower does
    not learn it."""
    height: int | None = None
    time_us: int | None = None
    """The time of the write's block, in microseconds since the Unix epoch."""
    client: str | None = None
    """The public key that signed the write, which is the proposer's if an agreement made it."""
    signers: tuple[str, ...] = ()
    """The names of all who signed the write. A key without a name is not listed."""
    _value: bytes | None = field(default=None, repr=False)
    _is_undelivered: bool = field(default=False, repr=False)

    @property
    def private_groups(self) -> dict[str, tuple[str, ...]]:
        """The companies that can read each group of private fields, which the value lacks."""
        return groups_in(self._value) if self._value else {}

    def value(self) -> bytes | None:
        """Returns the plain value, or None if the key is absent.

        Raises `NoValue` for any other content, so that a value which cannot be read is never
        mistaken for a missing one.
        """
        if self.content not in ("value", "absent"):
            raise NoValue(self)
        return self._value

    def text(self) -> str | None:
        """Like `value`, but decodes UTF-8. Raises `ValueError` if that fails."""
        value = self.value()
        return None if value is None else value.decode()

    def json(self) -> Any:
        """Like `value`, but parses JSON. Raises `ValueError` if that fails.

        A number that a float would round is a `Decimal`. `write_json` and `set` write every number
        from here with the digits that it had, such as 120.50.
        """
        text = self.text()
        try:
            return None if text is None else parse_json(text)
        except RecursionError:
            raise ValueError(f"the JSON of {self.key!r} is nested too deeply") from None


@dataclass(frozen=True)
class Reload:
    """Keys under `prefix` have changed in a way that a follower cannot report one by one.

    Drop them from your copy, and list them again.
    """

    prefix: bytes


@dataclass(frozen=True)
class EntryProof:
    """An entry, with a file that proves its content to anyone who has the genesis file."""

    entry: Entry
    file: str = field(repr=False)
    """The text of the file, for `consortium verify --proof`. It contains the plain value."""
    reveals_secret: bool
    """Whether that value is confidential or forgettable, so that the file must be protected."""


@dataclass(frozen=True)
class Written:
    """A write that has succeeded."""

    result: Result | None
    """The verified result, or None if an earlier attempt with the same id has succeeded so long
    ago that the members have pruned it."""
    is_key_unchecked: bool = False
    """Whether this is the erasure of a closed key that no member serves. The ledger accepts any
    such erasure, so check in an archive that the key was not mistyped."""

    @property
    def height(self) -> int | None:
        """The height of the write's block, if there is a result."""
        return self.result.height if self.result else None


class NoValue(Error):
    """The call needs the value of `entry`, or a proof of its content, and there is none."""

    def __init__(self, entry: Entry) -> None:
        why = f": {entry.problem}" if entry.problem else ""
        super().__init__(f"the entry {entry.key!r} is {entry.content}{why}")
        self.entry = entry


class OwnValueMissing(NoValue):
    """An earlier attempt of the write has executed, but its value has not reached the members."""
