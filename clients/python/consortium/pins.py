"""Remembers each confidential space's id, its highest epoch and its readers' keys.

A vote can replace a space or give a reader's name to someone else, and the ledger then certifies
that. A writer therefore compares the space with what it saw before, and stops at a difference until
the user accepts it. The files are those of the command line.
"""

import hashlib
import json
import os
import tempfile
from dataclasses import asdict, dataclass
from itertools import islice
from pathlib import Path
from typing import Self

from .answers import ConfidentialSpace
from .disclosure import PRIVATE, ConfidentialError
from .encoding import fixed, parse_json
from .errors import ProofError
from .proofs import MALFORMED

NAMES_MAX = 256
"""The most names in a pin, including those of former readers."""


@dataclass(frozen=True)
class Pin:
    id: str
    epoch: int
    readers: dict[str, str]
    """The readers' keys by their names."""
    trusted: bool = False
    """Whether the user has created or trusted the space, so that it supersedes overlapping pins."""

    @classmethod
    def of(cls, space: ConfidentialSpace) -> Self:
        return cls(space.id.hex(), space.epoch, {it.name: it.key for it in space.readers})

    def difference(self, now: "Pin") -> str | None:
        """Returns how `now` contradicts this pin, if it does."""
        if now.id != self.id:
            return "has been replaced by another space"
        if now.epoch < self.epoch:
            return f"is in epoch {now.epoch}, but this client has seen {self.epoch}"
        names = (name for name, key in now.readers.items() if self.readers.get(name, key) != key)
        return next((f"has another key for its reader {name}" for name in names), None)


def changed(prefix: bytes, what: str) -> ConfidentialError:
    advice = f"if you expected that, call trust_space({prefix!r})"
    return ConfidentialError("changed", f"the space {prefix!r} {what}: {advice}")


class Pins:
    """The pins of one ledger, in the directory `folder`."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def check_key(self, space: ConfidentialSpace, key: bytes) -> None:
        """Raises if another space has contained `key`, whatever its prefix was."""
        own = self.load(space.prefix)
        if own and own.id != space.id.hex():
            raise changed(space.prefix, "has been replaced by another space")
        if own and own.trusted:
            return
        for other in (key[:length] for length in range(len(PRIVATE), len(key) + 1)):
            if other != space.prefix and self._path(other).exists():
                raise changed(space.prefix, f"has replaced the space {other!r}")

    def update(self, prefix: bytes, now: Pin) -> None:
        """Remembers `now`, and keeps the names of the space's former readers."""
        pin = self.load(prefix)
        if pin and pin.id == now.id:
            former = {name: key for name, key in pin.readers.items() if name not in now.readers}
            readers = dict(islice((now.readers | former).items(), NAMES_MAX))
            now = Pin(now.id, max(now.epoch, pin.epoch), readers, pin.trusted)
        if now != pin:
            self._save(prefix, now)

    def replace(self, prefix: bytes, pin: Pin) -> None:
        """Remembers a space that the user has created or trusted."""
        self._save(prefix, Pin(pin.id, pin.epoch, pin.readers, trusted=True))

    def _save(self, prefix: bytes, pin: Pin) -> None:
        with tempfile.NamedTemporaryFile(
            "w", dir=self._folder, suffix=".draft", delete=False
        ) as draft:
            draft.write(json.dumps(asdict(pin), indent=2) + "\n")
            draft.flush()
            os.fsync(draft.fileno())
        os.replace(draft.name, self._path(prefix))

    def load(self, prefix: bytes) -> Pin | None:
        path = self._path(prefix)
        try:
            fields = parse_json(path.read_bytes())
            readers = {name: fixed(key).hex() for name, key in fields["readers"].items()}
            trusted = fields.get("trusted") is True
            return Pin(fixed(fields["id"]).hex(), int(fields["epoch"]), readers, trusted)
        except FileNotFoundError:
            return None
        except (*MALFORMED, ProofError):
            message = f"the file {path} is damaged: call trust_space({prefix!r})"
            raise ConfidentialError("changed", message) from None

    def _path(self, prefix: bytes) -> Path:
        return self._folder / f"{hashlib.sha256(prefix).hexdigest()}.json"
