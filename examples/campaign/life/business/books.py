"""Every company keeps every book, and each copy answers as the members did before the closing.

Nobody repeats `space close`. The `archive` jobs alone must give a newcomer its copies, apply
erasures, and keep secret books readable for their readers.
"""

from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal

from .. import manual
from ..companies import Company, Key
from ..expect import eventually, require, require_equal
from ..machines import Machine, Outcome
from ..model import Space
from ..world import Feature, Life
from .archive import Archive

[CLOSE] = manual.blocks("Close finished records")

Kind = Literal["plain", "forgettable", "secret"]


@dataclass
class Period:
    prefix: str
    owner: Company
    kind: Kind
    #: The confidential space around the prefix, if it is secret.
    space: Space | None = None
    #: The entries that are not erased, as the members listed them before the closing.
    entries: dict[str, Any] = field(default_factory=dict)


def with_values(outcome: Outcome) -> dict[str, Any]:
    return {it["key"]: it for it in outcome.listing()["entries"] if it["state"] == "present"}


class Books(Feature):
    def __init__(self, life: Life) -> None:
        super().__init__(life)
        self.periods: list[Period] = []
        self._auditor = Machine(life.site, "reader-of-books", life.options.program)

    def archive_of(self, company: Company) -> str:
        return self.life.feature(Archive).urls[company]

    def _locations(self, period: Period) -> dict[str, str]:
        confirmations = self.closing(period.prefix)["confirmations"]
        return {it["member"]: it["location"] for it in confirmations if it["location"]}

    def erasable(self) -> list[Period]:
        """Returns the periods in which the owner can forget a value, and leave another."""
        owned = [it for it in self.periods if it.owner in self.life.companies]
        return [it for it in owned if it.kind == "forgettable" and len(it.entries) > 1]

    def close_at(self, company: Company, prefix: str) -> None:
        self.life.await_level()
        self.life.follow(CLOSE, company, PREFIX=prefix)

    def closing(self, prefix: str) -> Any:
        """Returns the ledger's record of the closing, or `None` if the prefix is not frozen."""
        closings = self.life.companies[0].ask(f"/v1/closings?prefix={prefix}")["closings"]
        return next((it for it in closings if it["prefix"] == prefix), None)

    def welcome(self, company: Company) -> None:
        if len(self.life.feature(Archive).urls) > 1:
            self.life.feature(Archive).start_job(company)
        for period in self.periods:
            self.await_copy(period, company)

    def check(self) -> None:
        life = self.life
        for period in self.periods:
            eventually(self._check_confirmations, period)

        for period in life.sample(self.periods, 1):
            for keeper in life.sample(life.companies, 1):
                self.await_copy(period, keeper)
            self._check_proof(period, life.pick())
            if not period.space:
                write = life.pick().billing.run("submit", "put", f"{period.prefix}1", "again")
                write.failed_with("closed")

    def _check_confirmations(self, period: Period) -> None:
        keepers = self._locations(period)
        missing = [it.name for it in self.life.companies if it.name not in keepers]
        require(not missing, f"{missing} have not confirmed a copy of {period.prefix}")

    def await_copy(self, period: Period, keeper: Company) -> None:
        if not period.space or period.space.readers:
            reader = self._reader(period)
            eventually(self.check_copy, period, keeper, reader)

    def check_copy(self, period: Period, keeper: Company, reader: Key | None = None) -> None:
        subject = f"{keeper.name}'s copy of {period.prefix}"
        archive = self.archive_of(keeper)
        listing = self._read(archive, reader, "list", period.prefix, "--reveal")
        require_equal(f"in {subject}", with_values(listing), period.entries)

    def _check_proof(self, period: Period, keeper: Company) -> None:
        if period.space:
            return
        key, proof = min(period.entries), self._auditor.dir / "closed.proof"
        archive = self.archive_of(keeper)
        read = eventually(lambda: self._read(archive, None, "get", key, "--proof", proof).json())
        require(read["value"] == period.entries[key]["value"], f"{key} is {read} in a book")
        self._auditor.consortium("verify", "--genesis", self.life.genesis, "--proof", proof).json()
        proof.unlink()

    def _reader(self, period: Period) -> Key | None:
        return self.life.random.choice(period.space.readers) if period.space else None

    def _read(self, archive: str, reader: Key | None, *arguments: str | Path) -> Outcome:
        """Runs a command on an archive, without contacting any member."""
        arguments += ("--archive", archive, "--genesis", self.life.genesis)
        if not reader:
            return self._auditor.consortium(*arguments)
        if reader.client:
            return reader.machine.consortium(*arguments, "--key", reader.client)
        return reader.company.operate(*arguments, "--as", reader.name)

    def await_anchors(self, company: Company, chain: str) -> None:
        """Waits until a successor's copies are complete, which their anchors show."""

        def check() -> None:
            folder = Path(self.archive_of(company), "books/anchors", chain)
            found = {it.name for it in folder.glob("?" * 64)}
            problem = f"{company.name} has the successor's anchors of only {len(found)} books"
            require(len(found) >= len(self.periods), problem)

        eventually(check)
