"""Signing keys. Their files are the same as those of the command line."""

import os
from typing import Self

from .native import call_now

File = str | os.PathLike[str]


def path_of(file: File | None) -> str | None:
    return None if file is None else os.fspath(file)


class Key:
    """An Ed25519 signing key. `public` is its public key in hex.

    Writes with an id and confidential writes keep small files in `home`, which by default is
    $CONSORTIUM_HOME or ~/.consortium.
    """

    def __init__(self, seed: bytes, home: File | None = None) -> None:
        """Creates a key from 32 secret bytes."""
        self.public: str = call_now(None, "public_key", seed=seed)
        self._seed = seed
        self._home = path_of(home)

    @classmethod
    def named(cls, name: str = "default", home: File | None = None) -> Self:
        """Loads or creates the key of `--key NAME` in `home`."""
        return cls(call_now(None, "named_key", name=name, home=path_of(home))["seed"], home)

    @classmethod
    def load(cls, path: File, home: File | None = None) -> Self:
        """Loads a client's key file, or a member's `identity.key`, which may be protected."""
        return cls(call_now(None, "load_key", path=path_of(path))["seed"], home)

    def consent(self, chain: bytes, member: str, name: str) -> str:
        """Returns the KEY with which `member` lists this key: `consortium client add NAME KEY`."""
        names = {"chain": chain.hex(), "member": member, "name": name}
        consent: str = call_now(None, "consent", seed=self._seed, **names)
        return consent
