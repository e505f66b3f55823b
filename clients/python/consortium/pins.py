"""Remembers each confidential space's id, its newest list of readers, and their keys.

A vote can replace a space or give a reader's name to someone else, and a colluding quorum can
certify anything. A writer therefore compares the space with what it saw before, and stops at a
difference until the user accepts it. The files are those of the command line.
"""

import hashlib
import json
import os
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass, field, replace
from itertools import islice
from pathlib import Path
from typing import Any, Self, TypeVar

from .answers import ConfidentialSpace
from .disclosure import PRIVATE, ConfidentialError
from .encoding import fixed, parse_json, part, statement, u
from .errors import ProofError, writing_in
from .proofs import MALFORMED

T = TypeVar("T")

LOCK_FILE = "lock"
NAMES_MAX = 256
"""The most names in a pin, including those of former readers."""
UNSIGNED = (
    "has readers that its owner has not signed. Either they date from before format 4, and the "
    "owner can sign them by starting an epoch, or the members are lying"
)


@dataclass(frozen=True)
class ReaderList:
    """The readers and the current epoch of a space, as its owner signs them."""

    prefix: bytes
    id: bytes
    revision: int
    epoch: int
    check: bytes
    readers: Mapping[str, str]
    """The readers' names by their keys."""

    @classmethod
    def of(cls, it: ConfidentialSpace) -> Self:
        readers = {reader.key: reader.name for reader in it.readers}
        return cls(it.prefix, it.id, it.revision, it.epoch, it.check, readers)

    @property
    def statement(self) -> bytes:
        readers = (fixed(key) + part(name) for key, name in sorted(self.readers.items()))
        numbers = u(32, self.revision, self.epoch)
        return statement("readers", self.id, b"\1", numbers, self.check, *readers)

    @property
    def digest(self) -> str:
        return hashlib.sha256(self.statement).hexdigest()


@dataclass(frozen=True)
class PinnedList:
    revision: int
    digest: str
    signed: bool
    approved: list[str]
    """The readers for which the client has more than the members' word. Only these may sign the
    next list, or get an epoch from this client."""
    owners: list[str]
    """The readers that the client knows as owners. Only their signature approves a new reader."""


@dataclass(frozen=True)
class KnownKey:
    """The reading key to which the client has last granted something for one holder."""

    key: str
    generation: int
    signed: bool


@dataclass(frozen=True)
class Pin:
    id: str
    epoch: int
    readers: dict[str, str]
    """The readers' keys by their names."""
    trusted: bool = False
    """Whether the user has created or trusted the space, so that it supersedes overlapping pins."""
    list: PinnedList | None = None
    """A stored pin may lack it."""
    replaced: dict[str, str] = field(default_factory=dict)
    """The keys whose replacement the user has accepted since that list, with their successors."""

    @classmethod
    def of(cls, now: ReaderList, is_signed: bool, owner: str | None, earlier: "Pin | None") -> Self:
        """Returns the pin for `now`. It keeps those owners in `earlier` that are still readers."""
        known = (
            earlier.list.owners if earlier and earlier.list and earlier.id == now.id.hex() else []
        )
        owners = [key for key in sorted(now.readers) if key == owner or key in known]
        pinned = PinnedList(now.revision, now.digest, is_signed, sorted(now.readers), owners)
        readers = {name: key for key, name in now.readers.items()}
        return cls(now.id.hex(), now.epoch, readers, list=pinned)

    @property
    def approved(self) -> set[str]:
        return set(self.list.approved if self.list else self.readers.values())

    def approving(self, keys: set[str]) -> Self:
        return replace(self, list=self.list and replace(self.list, approved=sorted(keys)))

    def is_of(self, now: ReaderList) -> bool:
        return self.list is not None and self.list.digest == now.digest

    def difference(self, now: ReaderList, own: str) -> str | None:
        """Returns how `now` contradicts this pin, if it does.

        A name may have passed to the client's `own` key, which gives no secret to anyone else.
        """
        if now.id.hex() != self.id:
            return "has been replaced by another space"
        if now.epoch < self.epoch:
            return f"is in epoch {now.epoch}, but this client has seen {self.epoch}"
        for key, name in now.readers.items():
            if key != own and key not in self.replaced and self.readers.get(name, key) != key:
                return f"has another key for its reader {name}"
        if self.list and now.revision <= self.list.revision and now.digest != self.list.digest:
            return "has other or older readers than this client has seen"
        return None

    def keeping(self, earlier: "Pin | None") -> Self:
        """Adds the former readers in `earlier`, so that a name cannot return with another key."""
        if not earlier or earlier.id != self.id:
            return self
        former = {name: key for name, key in earlier.readers.items() if name not in self.readers}
        readers = dict(islice((self.readers | former).items(), NAMES_MAX))
        return replace(self, readers=readers, trusted=earlier.trusted)


def changed(prefix: bytes, what: str) -> ConfidentialError:
    advice = (
        "if a reader has replaced its key, get the new one from its company, and run `consortium "
        f"client accept READER KEY`. If you expected another change, call trust_space({prefix!r})"
    )
    return ConfidentialError("changed", f"the space {prefix!r} {what}: {advice}")


def revoked_reader(prefix: bytes, name: str) -> ConfidentialError:
    message = (
        f"the key of the reader {name} of {prefix!r} has lost its name: the owner must run "
        "`consortium client accept` if that key was replaced, and otherwise remove that reader"
    )
    return ConfidentialError("revoked_reader", message)


def read_pin(fields: Any) -> Pin:
    readers = {name: fixed(key).hex() for name, key in fields["readers"].items()}
    it, trusted = fields.get("list"), fields.get("trusted") is True
    pinned = it and PinnedList(
        int(it["revision"]), it["digest"], it["signed"], [*it["approved"]], [*it["owners"]]
    )
    successors = fields.get("replaced", {})
    replaced = {fixed(old).hex(): fixed(new).hex() for old, new in successors.items()}
    id = fixed(fields["id"]).hex()
    return Pin(id, int(fields["epoch"]), readers, trusted, pinned or None, replaced)


def file_of(subject: bytes, start: str = "") -> str:
    return f"{start}{hashlib.sha256(subject).hexdigest()}.json"


class Pins:
    """The files of one ledger in `folder`. Where it has none, those of its predecessor count."""

    def __init__(self, folder: Path, predecessor: Path | None = None) -> None:
        self._folders = [folder, *([predecessor] if predecessor else [])]

    @contextmanager
    def locked(self) -> Iterator[None]:
        """Keeps other threads and processes from changing a file between its reading and writing.

        The command line takes the same lock. It is not reentrant, and no request is made under it.
        """
        # Imported here so that a program that only verifies proofs runs on any system.
        import fcntl

        with writing_in(self._folders[0]):
            file = os.open(self._folders[0] / LOCK_FILE, os.O_WRONLY | os.O_CREAT, 0o600)
        try:
            fcntl.flock(file, fcntl.LOCK_EX)
            yield
        finally:
            # A process that was forked in the meantime would keep the lock after `close`.
            fcntl.flock(file, fcntl.LOCK_UN)
            os.close(file)

    def check_key(self, space: ConfidentialSpace, key: bytes) -> None:
        """Raises if another space has contained `key`, whatever its prefix was."""
        own = self.load(space.prefix)
        if own and own.id != space.id.hex():
            raise changed(space.prefix, "has been replaced by another space")
        if own and own.trusted:
            return
        for other in (key[:length] for length in range(len(PRIVATE), len(key) + 1)):
            paths = (folder / file_of(other) for folder in self._folders)
            if other != space.prefix and any(path.exists() for path in paths):
                raise changed(space.prefix, f"has replaced the space {other!r}")

    def has(self, now: ReaderList, own: str) -> bool:
        """Raises if `now` contradicts its pin, and otherwise returns whether it is pinned."""
        pin = self._consistent(now, own)
        return pin is not None and pin.is_of(now)

    def advance(self, now: ReaderList, signer: str | None, own: str, is_strict: bool) -> None:
        """Pins a list that the members show, unless nobody whom the client knows has signed it."""
        with self.locked():
            # Another process may have pinned the list, and approved further keys since.
            if not self.has(now, own):
                self._advance(now, signer, own, is_strict)

    def _advance(self, now: ReaderList, signer: str | None, own: str, is_strict: bool) -> None:
        earlier = self._consistent(now, own)
        # The first signer that the client sees counts as an owner.
        owners = earlier.list.owners if earlier and earlier.list else []
        owner = signer if not owners or signer in (own, *owners) else None
        pin = Pin.of(now, bool(signer), owner, earlier)
        if not signer and (is_strict or self.is_signed(now.prefix)):
            raise changed(now.prefix, UNSIGNED)
        if earlier and signer and signer not in earlier.approved:
            what = f"has readers that are signed by {signer}, which this client does not know"
            raise changed(now.prefix, what)
        # A reader could otherwise add an accomplice, who would outlast its own removal.
        added = pin.approved - earlier.approved if earlier else set()
        if added and signer and not owner:
            what = f"has got the reader {now.readers[min(added)]} from {now.readers[signer]}"
            raise changed(now.prefix, f"{what}, who is not known as an owner")
        # A thief of the owner's old key could have added one, too.
        if added and earlier and signer != own and signer in earlier.replaced.values():
            what = f"has the new reader {now.readers[min(added)]} besides its owner's new key"
            raise changed(now.prefix, what)
        if earlier and not signer:
            pin = pin.approving(pin.approved & earlier.approved)
        self.write(file_of(now.prefix), asdict(pin.keeping(earlier)))

    def is_signed(self, prefix: bytes) -> bool:
        """Returns whether the client has seen a signature for this prefix."""
        pin = self.load(prefix)
        return bool(pin and pin.list and pin.list.signed)

    def check_approved(self, now: ReaderList, meant: set[str]) -> None:
        """Raises unless each reader is approved or `meant`."""
        pin = self.load(now.prefix)
        for key in sorted(now.readers.keys() - meant - (pin.approved if pin else set())):
            what = f"has got the reader {now.readers[key]} with the key {key}, without a signature"
            raise changed(now.prefix, what)

    def approve(self, asked: ReaderList) -> None:
        """Approves the readers for which the client has asked as one of several owners."""
        with self.locked():
            if pin := self.load(asked.prefix):
                self.write(
                    file_of(asked.prefix), asdict(pin.approving({*pin.approved, *asked.readers}))
                )

    def update(
        self, now: ReaderList, is_signed: bool, owner: str | None, *, is_trusted: bool = False
    ) -> None:
        """Remembers a list that the client has made, or that the user has trusted."""
        with self.locked():
            earlier = None
            # A damaged file is replaced too.
            with suppress(ConfidentialError):
                earlier = self.load(now.prefix)
            pin = Pin.of(now, is_signed, owner, earlier)
            pin = replace(pin, trusted=True) if is_trusted else pin.keeping(earlier)
            self.write(file_of(now.prefix), asdict(pin))
            for key, name in now.readers.items():
                if self.key_of(name) != key:
                    self.write(file_of(name.encode(), "name-"), key)

    def key_of(self, name: str) -> str | None:
        """Returns the key that `name` had in the last list that the user has made or trusted."""
        return self.read(file_of(name.encode(), "name-"), str)

    def reading_key(self, holder: str) -> KnownKey | None:
        return self.read(f"key-{holder}.json", lambda fields: KnownKey(**fields))

    def remember_reading_key(self, holder: str, key: KnownKey) -> None:
        with self.locked():
            # Another process may have seen a newer signed key since the caller has checked.
            known = self.reading_key(holder)
            is_signed = known and known.signed and known.key != key.key
            if known and is_signed and (not key.signed or key.generation < known.generation):
                return
            self.write(f"key-{holder}.json", asdict(key))

    def load(self, prefix: bytes) -> Pin | None:
        return self.read(file_of(prefix), read_pin, f"call trust_space({prefix!r})")

    def _consistent(self, now: ReaderList, own: str) -> Pin | None:
        pin = self.load(now.prefix)
        if not pin:
            return None

        # The pinned list may have a replaced key, which its owner must still be able to remove.
        revoked = now.readers.keys() & pin.replaced.keys()
        if revoked and now.id.hex() == pin.id and not pin.is_of(now):
            raise revoked_reader(now.prefix, now.readers[min(revoked)])
        if what := pin.difference(now, own):
            raise changed(now.prefix, what)
        return pin

    def read(self, name: str, parse: Callable[[Any], T], advice: str = "delete it") -> T | None:
        for path in (folder / name for folder in self._folders):
            try:
                return parse(parse_json(path.read_bytes()))
            except FileNotFoundError:
                continue
            except (*MALFORMED, ProofError):
                message = f"the file {path} is damaged: {advice}"
                raise ConfidentialError("changed", message) from None
        return None

    def write(self, name: str, content: object) -> None:
        folder = self._folders[0]
        with (
            writing_in(folder),
            tempfile.NamedTemporaryFile("w", dir=folder, suffix=".draft", delete=False) as draft,
        ):
            draft.write(json.dumps(content, indent=2) + "\n")
            draft.flush()
            os.fsync(draft.fileno())
        os.replace(draft.name, folder / name)

    def remove(self, name: str) -> None:
        """Removes a file, and the predecessor's, which would otherwise count in its place."""
        for folder in self._folders:
            (folder / name).unlink(missing_ok=True)

    def expire(self, start: str, seconds: float) -> None:
        """Removes the files whose names begin with `start` and that are older than `seconds`."""
        for path in (path for folder in self._folders for path in folder.glob(f"{start}*")):
            with suppress(FileNotFoundError):
                if path.stat().st_mtime < time.time() - seconds:
                    path.unlink()
