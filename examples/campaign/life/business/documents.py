"""A partner can fetch a document after a step, and its proof outlasts its erasure."""

from pathlib import Path
from typing import NamedTuple

from ..companies import Company
from ..expect import eventually, require
from ..world import Feature, Life


class Document(NamedTuple):
    owner: Company
    key: str
    file: Path


class Documents(Feature):
    def __init__(self, life: Life) -> None:
        super().__init__(life)
        self._desk = life.site.root / "documents"
        self._desk.mkdir()
        # The store is among the files that are searched for secrets.
        self._store: list[str | Path] = ["--store", life.site.root / "machines" / "store"]
        self._last: Document | None = None
        self._proved: list[tuple[Path, Path]] = []

    def work(self) -> None:
        life = self.life
        if self._last:
            self._fetch_and_erase(self._last)
        owner, file = life.pick(), self._desk / life.unique("document")
        file.write_text(life.model.new_secret(lambda _: False))
        self._last = Document(owner, f"people/{owner.name}/{file.name}", file)
        owner.billing.run("file", "put", self._last.key, file, *self._store).succeeded()

    def _fetch_and_erase(self, document: Document) -> None:
        life, copy = self.life, self._desk / "copy"
        partner = life.pick(besides=document.owner).billing
        get: list[str | Path] = ["file", "get", document.key, *self._store, "--out", copy]
        proof = document.file.with_suffix(".proof")
        eventually(lambda: partner.run(*get, "--proof", proof).succeeded())
        require(copy.read_bytes() == document.file.read_bytes(), f"{document.key} has changed")
        self._proved.append((life.genesis, document.file))
        if document.owner in life.companies:
            document.owner.identity.run("forget", document.key).succeeded()
            eventually(lambda: partner.run(*get).failed_with("forgotten"))

    def audit(self) -> None:
        for genesis, file in self._proved:
            options: list[str | Path] = ["--proof", file.with_suffix(".proof"), "--file", file]
            self.life.pick().consortium("verify", "--genesis", genesis, *options).succeeded()
