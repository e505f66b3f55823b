"""After every step, a quorum confirms that a verified read is current."""

from ..expect import require
from ..world import Feature

KEY = "notice"


class Reads(Feature):
    def check(self) -> None:
        life = self.life
        # The first command finds all members, and the second has one member relay the attestations.
        company = life.pick()
        for options in ([], ["--no-discovery"]):
            outcome = company.billing.run_through(company, "get", KEY, "--certified", *options)
            is_written = outcome.json()["value"] == life.model.entries[KEY].value
            require(is_written, f"a read misses an acknowledged write: {outcome}")
