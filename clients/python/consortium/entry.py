"""What reads return. See docs/use/entries.md."""

from dataclasses import dataclass, field
from typing import Any, Literal, Self

from . import records
from .encoding import time_of
from .exact_json import parse_json
from .native import Fields, exception

Content = Literal["value", "absent", "forgotten", "unreadable", "closed", "withheld"]


@dataclass(frozen=True, kw_only=True)
class Breach:
    """A private rule that a version of a record breaks, or that could not be checked."""

    version: int | None
    message: str
    is_unchecked: bool
    signers: tuple[str, ...]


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
    hidden_fields: dict[str, str] = field(default_factory=dict, hash=False)
    """The private fields that the value lacks, each with the reason."""
    breach: Breach | None = None
    _value: bytes | None = field(default=None, repr=False)

    @classmethod
    def _of(cls, found: Fields) -> Self:
        facts = (
            "key",
            "stored_key",
            "content",
            "problem",
            "version",
            "height",
            "time_us",
            "client",
        )
        breach = found["breach"]
        return cls(
            **{name: found[name] for name in facts},
            signers=tuple(found["signers"]),
            hidden_fields={hidden["name"]: hidden["reason"] for hidden in found["hidden_fields"]},
            breach=breach and Breach(**breach | {"signers": tuple(breach["signers"])}),
            _value=found["value"],
        )

    def value(self) -> bytes | None:
        """Returns the plain value, or None if the key is absent.

        Raises `NoValue` for any other content, so that a value which cannot be read is never
        mistaken for a missing one.
        """
        if self.content in ("value", "absent"):
            return self._value
        why = f": {self.problem}" if self.problem else ""
        message = f"the entry {self.key!r} is {self.content}{why}"
        raise exception(
            {"kind": "no_value", "code": self.content, "message": message, "key": self.key}
        )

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
    is_one_key: bool = False
    """Whether only the key `prefix` itself is meant."""


@dataclass(frozen=True)
class EntryProof:
    """An entry, with a file that proves its content to anyone who has the genesis file."""

    entry: Entry
    file: str = field(repr=False)
    """The text of the file, for `consortium verify --proof`. It contains the plain value."""
    reveals_secret: bool
    """Whether that value is confidential or forgettable, so that the file must be protected."""


@dataclass(frozen=True)
class Found:
    """The current value of a key, from `Client.get`. `value` is None if the key is absent."""

    value: bytes | None
    height: int | None
    proof: dict[str, Any] | None = field(repr=False)
    """It is None for a confidential value, and if the members withhold it from a prefix's token."""


def change_of(change: Fields) -> Entry | Reload:
    if change.get("entry"):
        return Entry._of(change["entry"])
    return Reload(change["reload"], change["is_one_key"])


def version_of(found: Fields) -> records.Entry:
    """Returns an entry in the form that the verifier gives to the items of a page."""
    content: str = found["content"]
    if content == "closed":
        message = f"the keys under {found['key']!r} are closed, and `entries().list` skips them"
        raise exception({"kind": "refused", "code": "closed", "message": message})

    state = {"value": "present", "absent": "deleted"}.get(content, content)
    if content == "unreadable" and found["version"] is None:
        state = "not_kept"
    time = None if found["time_us"] is None else time_of(found["time_us"])
    signer = ",".join(found["signers"]) or None
    facts = found["version"], found["height"], time, found["client"], signer
    return records.Entry(found["key"], state, found["value"], *facts)
