"""Closed periods stay readable and provable from every copy, whatever happens to the members."""

from dataclasses import dataclass
from pathlib import Path

from .. import manual
from ..companies import Company
from ..expect import require_equal
from ..machines import Machine
from ..world import Feature, Life

[CLOSE] = manual.blocks("Close the books")


@dataclass
class Period:
    prefix: str
    #: The value of the key `1` under the prefix.
    value: str
    #: The companies that have made a copy. Some of them may have gone since.
    keepers: list[Company]


class Books(Feature):
    def __init__(self, life: Life) -> None:
        super().__init__(life)
        self.periods: list[Period] = []
        self._auditor = Machine(life.site, "reader-of-books", life.options.program)

    def archive_of(self, company: Company) -> Path:
        return self.life.site.root / "archive" / f"of-{company.name}"

    def close_at(self, company: Company, prefix: str) -> str:
        """Follows the procedure at one company, and returns the closing's phase."""
        self.life.await_level()
        archive = str(self.archive_of(company))
        outcome = self.life.follow(CLOSE, company, PREFIX=prefix, ARCHIVE=archive)
        return str(outcome.json()["phase"])

    def check(self) -> None:
        if self.periods:
            self._verify(self.life.random.choice(self.periods))

    def audit(self) -> None:
        for period in self.periods:
            self._verify(period)

    def on_successor(self) -> None:
        for period in self.periods:
            period.keepers = [it for it in period.keepers if it in self.life.companies][:1]
            for keeper in period.keepers:
                self.close_at(keeper, period.prefix)
        self.periods = [it for it in self.periods if it.keepers]

    def _verify(self, period: Period) -> None:
        life, key = self.life, f"{period.prefix}1"
        files: list[str | Path] = ["--genesis", life.genesis, "--proof", "closed.proof"]
        archive = self.archive_of(life.random.choice(period.keepers))
        found = self._auditor.consortium("get", key, "--archive", archive, *files).json()
        require_equal("the closed value", {key: found["value"]}, {key: period.value})
        self._auditor.consortium("verify", *files).succeeded()
        life.pick().operate("get", key).failed_with("are closed")
        life.pick().billing.run("submit", "put", key, "again").failed_with("closed")
