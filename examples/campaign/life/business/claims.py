"""Secret values are erased, and then a reader's key cannot recover them from any file.

The reader tries everything that could be an envelope in every file of every machine and of the
archive, and tests its knowledge of the value against the ledger's digest.
"""

import hashlib
import os
import re
import sys
from collections.abc import Iterator
from contextlib import suppress
from itertools import product
from pathlib import Path
from typing import NamedTuple

from ..companies import Company
from ..expect import eventually, require
from ..model import Space
from ..questions import FORGOTTEN, Question
from ..world import Feature, Life

sys.path.append(str(Path(__file__).parents[4] / "clients/python"))
import consortium
from consortium.disclosure import ENVELOPE_SALT, VISIBLE, envelope_bytes, u32
from consortium.encoding import part
from consortium.records import stand_in

from .envelopes import Epoch, open_grant

#: Searching all files takes a while, so it is done only after every so many erasures.
SEARCH_EVERY = 10


class Claim(NamedTuple):
    key: bytes
    value: bytes
    stand_in: bytes
    #: The public key that signed it, and what a reader needs to open it.
    signer: bytes
    epoch: Epoch


class Claims(Feature):
    def __init__(self, life: Life) -> None:
        super().__init__(life)
        self._space: Space | None = None
        self._kept: Claim | None = None
        #: The first claim that is kept in the current space.
        self._first: Claim | None = None
        self._erased: list[Claim] = []

    @property
    def owner(self) -> Company | None:
        return self._space.owner.company if self._space and self._space.owner else None

    def oldest(self) -> dict[str, str]:
        """Returns the oldest entry that the owner can read."""
        return {self._first.key.decode(): self._first.value.decode()} if self._first else {}

    def work(self) -> None:
        life = self.life
        if not (self._space and self._space.owner):
            owner = life.pick().identity
            prefix = life.unique(f"_private/{owner.name}/claims/") + "/"
            terms = ["--writers", "everybody", "--readers", owner.name, "--forgettable"]
            owner.run("space", "create", prefix, *terms).succeeded()
            self._space = Space(prefix, owner, [owner])
            life.model.spaces.append(self._space)
            self._first = None
        assert self._space.owner
        self._kept, erased = self._write(self._space), self._write(self._space)
        self._first = self._first or self._kept
        self._space.owner.run("forget", erased.key.decode()).succeeded()
        self._space.owner.run("get", erased.key.decode()).failed_with("forgotten")
        self._erased.append(erased)
        self._remember("an erasable secret", self._kept, self._kept.value.decode())
        self._remember("an erased secret", erased, FORGOTTEN)

    def _remember(self, topic: str, claim: Claim, expected: str) -> None:
        assert self._space
        question = Question(topic, claim.key.decode(), expected, space=self._space.prefix)
        self.life.questions.remember(question)

    def _write(self, space: Space) -> Claim:
        assert space.owner
        company, key = space.owner.company, self.life.unique(space.prefix)
        value = self.life.model.new_secret(lambda _: False)
        # The key serves as the id too, with which a write would be easiest to compute again.
        space.owner.run("submit", "put", key, value, "--id", key).succeeded()
        reader = consortium.Key.load(company.member_dir / "identity.key")
        entry = eventually(lambda: company.ask(f"/v1/record?key={key}")["entries"][0])
        page = company.ask(f"/v1/confidential?key={key}&reader={reader.public}&limit=1000")
        signer = bytes.fromhex(reader.public)
        epoch = open_grant(page["confidential"]["id"], page["grants"][-1], reader._seed, signer)
        return Claim(key.encode(), value.encode(), entry["value"].encode(), signer, epoch)

    def check(self) -> None:
        if len(self._erased) % SEARCH_EVERY == 1:
            eventually(self._search, self._erased[-1:])

    def audit(self) -> None:
        # With only one erasure, `check` has just made the same search.
        if len(self._erased) > 1:
            eventually(self._search, self._erased[-SEARCH_EVERY:])

    def _search(self, erased: list[Claim]) -> None:
        assert self._kept
        is_control_recovered = False
        # The clients' files repeat a few hundred digests many times, and each costs a trial.
        nonces: dict[bytes, Path] = {}
        for path, content in self._files():
            is_control_recovered |= opens(self._kept, content)
            if "home" in path.parts:
                nonces |= dict.fromkeys(re.findall(rb"[0-9a-f]{64}", content), path)
            for claim in erased:
                require(not opens(claim, content), f"{claim.key!r} is recovered from {path}")
        for claim, (nonce, path) in product(erased, nonces.items()):
            is_confirmed = confirms(claim, bytes.fromhex(nonce.decode()))
            require(not is_confirmed, f"{path} confirms a guess of {claim.key!r}")
        require(is_control_recovered, "the reader does not even recover a value that is kept")
        for claim in erased:
            of_id = hashlib.sha256(claim.key).digest()
            of_put = hashlib.sha256(b"\1" + part(claim.key) + part(claim.value)).digest()
            is_confirmed = confirms(claim, of_id) or confirms(claim, of_id + of_put)
            require(not is_confirmed, f"its id confirms a guess of {claim.key!r}")

    def _files(self) -> Iterator[tuple[Path, bytes]]:
        for top in ("machines", "archive"):
            for directory, _, names in os.walk(self.life.site.root / top):
                for path in (Path(directory, name) for name in names):
                    with suppress(FileNotFoundError):
                        yield path, path.read_bytes() if path.is_file() else b""


def opens(claim: Claim, content: bytes) -> bool:
    """Returns whether `content` has the envelope of `claim`, as bytes or in hex."""
    start = bytes([VISIBLE]) + u32(claim.epoch.number)
    length = envelope_bytes(len(claim.value))
    # The salt of an envelope is random, so it does not begin with zeros as many other things do.
    starts = re.finditer(re.escape(start) + rb"(?!\0{4})", content)
    found = {content[it.start() : it.start() + length] for it in starts}
    digits = re.findall(
        b"%s[0-9a-f]{%d}" % (start.hex().encode(), 2 * (length - len(start))), content
    )
    envelopes = found | {bytes.fromhex(it.decode()) for it in digits}
    return any(claim.epoch.open(claim.key, claim.signer, it) == claim.value for it in envelopes)


def confirms(claim: Claim, nonce: bytes) -> bool:
    """Returns whether sealing the value with `nonce` gives the digest that the ledger has."""
    envelope = claim.epoch.seal(claim.key, claim.signer, claim.value, nonce)
    return stand_in(claim.key, ENVELOPE_SALT, envelope) == claim.stand_in
