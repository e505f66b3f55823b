"""After every step, the same call of a library reads an old entry of each kind of space."""

import json
import sys
from pathlib import Path

from ..companies import Company
from ..expect import eventually, require_equal
from ..machines import Arguments
from ..world import Feature
from .claims import Claims
from .people import People

PROGRAM = Path(__file__).parents[1] / "read_entries.py"
LIBRARY = Path(__file__).parents[4] / "clients/python"


class Entries(Feature):
    def check(self) -> None:
        life = self.life
        claims = life.feature(Claims)
        company = claims.owner or life.pick()
        modelled = ["notice", f"_private/{company.name}/deals/first"]
        expected = {key: life.model.entries[key].value for key in modelled}
        expected |= life.feature(People).oldest() | claims.oldest()
        # A member that has just restarted may still be fetching the forgettable values.
        eventually(self._compare, company, expected)

    def _compare(self, company: Company, expected: dict[str, str]) -> None:
        files = [self.life.genesis, company.member_dir / "identity.key"]
        command: Arguments = [sys.executable, "-B", PROGRAM, company.url, *files, *expected]
        outcome = company.run(command, {"PYTHONPATH": str(LIBRARY)}).succeeded()
        require_equal(f"in the entries of {company.name}", json.loads(outcome.output), expected)
