"""Signing keys, and the stored transactions that make a write with an id idempotent.

Both use the same files as the command line, in $CONSORTIUM_HOME. A key file must have mode 0600 and
its directory mode 0700. For each chain, key and id, only the first signed transaction is stored,
and every process that shares the directory sends those same bytes.
"""

import json
import os
import re
import secrets
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, Self

from . import expiry_index
from .crypto import digest
from .encoding import Reader, parse_json, part, statement, u
from .errors import Error, Refused, writing_in
from .keyfiles import COMMAND_VARIABLE, decode, run_key_command

if TYPE_CHECKING:
    from .confidential import ReadingSecret

HEADS = ("consortium client key 1", "consortium identity key 1")
FILE_BYTES_MAX = 17 << 10


class Unsigned(NamedTuple):
    """One transaction of a group."""

    sequence: int
    expiry: int
    operation: bytes


class Signed(NamedTuple):
    """Transactions under one signature (a group)."""

    transactions: list[Unsigned]
    digest: bytes
    encoded: bytes


class Key:
    """An Ed25519 signing key. `public` is its public key in hex."""

    def __init__(self, seed: bytes, home: str | os.PathLike[str] | None = None) -> None:
        """Creates a key from 32 secret bytes. Its transactions with ids are stored in `home`."""
        # Imported here so that a program that only verifies proofs needs no library.
        from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

        self._secret, self._home = Ed25519PrivateKey.from_private_bytes(seed), home
        self._public = self._secret.public_key().public_bytes_raw()
        self.public = self._public.hex()

    @classmethod
    def named(cls, name: str = "default", home: str | os.PathLike[str] | None = None) -> Self:
        """Loads or creates the key of `--key NAME`, in $CONSORTIUM_HOME or ~/.consortium."""
        if not re.fullmatch(r"(?!\.)[A-Za-z0-9_.@-]{1,64}", name):
            raise ValueError("a key name has 1 to 64 letters, digits or - _ . @ and no leading dot")
        path = private(home_of(home)) / f"{name}.key"
        if not path.exists():
            digits = secrets.token_hex(32)
            text = f"{HEADS[0]}\nsecret {digits}\n"
            if os.environ.get(COMMAND_VARIABLE):
                encrypted = run_key_command("encrypt", digits.encode()).hex()
                public = cls(bytes.fromhex(digits)).public
                text = f"{HEADS[0]}\npublic {public}\nprotected {encrypted}\n"
                # Only store a file that can be decrypted again.
                cls._parse(text, path, home)
            place(path, text)
        return cls.load(path, home)

    @classmethod
    def load(cls, path: str | os.PathLike[str], home: str | os.PathLike[str] | None = None) -> Self:
        """Loads a client's key file, or a member's `identity.key`, which may be protected."""
        with open(path, "rb") as file:
            if os.fstat(file.fileno()).st_mode & 0o177:
                raise Error(f"the permissions of {path} are too open; run: chmod 600 {path}")
            return cls._parse(decode(file.read(FILE_BYTES_MAX)), Path(path), home)

    @classmethod
    def _parse(cls, text: str, path: Path, home: str | os.PathLike[str] | None) -> Self:
        found = re.match("(.*)\npublic (.*)\nprotected ((?:[0-9a-f]{2})+)$", text)
        if found and found[1] in HEADS:
            digits = run_key_command("decrypt", bytes.fromhex(found[3]))
            with suppress(ValueError):
                if (key := cls(bytes.fromhex(digits.decode()), home)).public == found[2]:
                    return key
            raise Error(f"{COMMAND_VARIABLE} did not decrypt {path} to its original value")
        found = re.match("(.*)\nsecret ([0-9a-f]{64})$", text, re.MULTILINE)
        if not found or found[1] not in HEADS:
            raise Error(f"{path} is not a key file")
        return cls(bytes.fromhex(found[2]), home)

    def sign(
        self, chain: bytes, operation: bytes, height: int, ahead: int, id: str | None
    ) -> bytes:
        """Returns a signed group of one transaction that expires `ahead` blocks after `height`."""
        if id is None:
            return self._group(chain, [Unsigned(secrets.randbits(64), height + ahead, operation)])
        path, what = self._id_path(chain, id), digest("operation", operation).hex()
        if not path.exists():
            sequence, expiry = self._sequence(id), height + ahead
            index = home_of(self._home) / "ids-by-expiry" / chain.hex()
            with writing_in(index):
                expiry_index.add(index, path, expiry, height)
            sent = self._group(chain, [Unsigned(sequence, expiry, operation)])
            group = {"client": self.public, "bytes": sent[40:-64].hex()}
            group["signature"] = sent[-64:].hex()
            fresh = {"id": id, "sequence": sequence, "expiry": expiry, "operation": what}
            place(path, json.dumps(fresh | {"group": group}, indent=2) + "\n")
        kept = parse_json(path.read_bytes())
        if kept["operation"] != what:
            raise Refused(409, "conflict", f"the id {id!r} was already used for another operation")
        data, signature = (bytes.fromhex(kept["group"][it]) for it in ("bytes", "signature"))
        return self._public + part(data, 64) + signature

    def saved_operation(self, chain: bytes, id: str) -> bytes:
        """Returns the operation that has been signed with this id, or no bytes."""
        try:
            kept = parse_json(self._id_path(chain, id).read_bytes())
        except FileNotFoundError:
            return b""
        group = Reader(bytes.fromhex(kept["group"]["bytes"]))
        # Skip the number of transactions, the sequence and the expiry.
        group.take(24)
        return group.part(64)

    def _chains_with(self, id: str) -> list[bytes]:
        """Returns the chains for which a transaction is saved under `id`."""
        paths = (home_of(self._home) / "ids").glob(f"*/{id_digest(self._public, id).hex()}.json")
        names = (path.parent.name for path in paths)
        return [bytes.fromhex(name) for name in names if re.fullmatch("[0-9a-f]{64}", name)]

    def _sequence(self, id: str) -> int:
        return sequence_of(self._public, id)

    def _id_path(self, chain: bytes, id: str) -> Path:
        name = id_digest(self._public, id)
        return private(private(home_of(self._home)) / "ids" / chain.hex()) / f"{name.hex()}.json"

    def pin_folder(self, chain: bytes) -> Path:
        """Returns the directory in which a ledger's confidential spaces are remembered."""
        return private(private(private(home_of(self._home)) / "confidential") / chain.hex())

    def reading_secret(self, generation: int) -> "ReadingSecret":
        """Derives the secret that opens this key's grants. It needs `cryptography` 48 or later."""
        from .confidential import ReadingSecret

        return ReadingSecret.derive(self._secret.private_bytes_raw(), generation)

    def _sign_about_readers(self, said: bytes) -> bytes:
        """Signs the statement of a reading key or of a list of readers."""
        return self._secret.sign(said)

    def consent(self, chain: bytes, member: str, name: str) -> str:
        """Returns the KEY with which `member` lists this key: `consortium client add NAME KEY`."""
        said = statement("client", chain, part(member), part(name))
        return f"{self.public}:{self._secret.sign(said).hex()}"

    def derive_salt(self, chain: bytes, id: str, key: bytes, value: bytes) -> bytes:
        """Returns a salt that only this key can compute, and that is the same in every client."""
        parts = b"".join(part(it, 64) for it in (id, key, value))
        return digest("operation", b"salt\0" + self._secret.private_bytes_raw() + chain + parts)

    def _group(self, chain: bytes, transactions: list[Unsigned]) -> bytes:
        return self._signed(chain, transactions).encoded

    def _signed(self, chain: bytes, transactions: list[Unsigned]) -> Signed:
        each = [
            u(64, it.sequence, it.expiry, len(it.operation)) + it.operation for it in transactions
        ]
        group = u(64, len(transactions)) + b"".join(each)
        name = digest("group", group)
        signature = self._secret.sign(statement("group", chain, self._public, name))
        return Signed(transactions, name, self._public + part(group, 64) + signature)


def sequence_of(public: bytes, id: str) -> int:
    """Returns the sequence number that stands for `id` in the transactions of a key."""
    return int.from_bytes(id_digest(public, id)[:8], "little")


def id_digest(public: bytes, id: str) -> bytes:
    if len(id.encode()) > 128:
        raise ValueError("an id can have at most 128 bytes")
    return digest("operation", b"id\0" + public + id.encode())


def home_of(given: str | os.PathLike[str] | None) -> Path:
    return Path(given or os.environ.get("CONSORTIUM_HOME") or Path.home() / ".consortium")


def private(folder: Path) -> Path:
    """Creates a directory that only its owner can access, or checks that it already is one."""
    with writing_in(folder):
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    if folder.stat().st_mode & 0o077:
        raise Error(f"other users can access {folder}; run: chmod 700 {folder}")
    return folder


def place(path: Path, text: str) -> None:
    """Creates the file `path` atomically and durably, unless it already exists."""
    with (
        writing_in(path.parent),
        tempfile.NamedTemporaryFile("w", dir=path.parent, suffix=".draft") as draft,
    ):
        draft.write(text)
        draft.flush()
        os.fsync(draft.fileno())
        # Linking never replaces a file, so if two processes race, both then read the winner's.
        with suppress(FileExistsError):
            os.link(draft.name, path)
    folder = os.open(path.parent, os.O_RDONLY)
    try:
        os.fsync(folder)
    finally:
        os.close(folder)
