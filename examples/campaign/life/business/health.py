"""When a procedure is over, every company votes and nothing calls for a person.

The steps check the other direction with `Company.await_warning`, while something is wrong.
"""

import json
from datetime import datetime

from ..companies import Company
from ..expect import eventually, require, require_equal
from ..world import Feature

#: Clocks are set in whole days, so a smaller difference is only the duration of the checks.
TIME_TOLERANCE_SECONDS = 12 * 3600


class Health(Feature):
    def await_committee(self) -> None:
        for company in self.life.companies:
            eventually(self._check_seats, company)

    def _check_seats(self, company: Company) -> None:
        company.ask("/readyz?verbose")
        members = company.ask("/v1/membership")["members"]
        found = sorted((it["name"], it["status"], it["addresses"]) for it in members)
        expected = sorted((it.name, "seated", [it.address]) for it in self.life.companies)
        require(found == expected, f"{company.name} lists {found} instead of {expected}")
        require(company.ask("/v1/status")["views"]["has_key"], f"{company.name} cannot vote")

    def check(self) -> None:
        eventually(self._check_states)
        for company in self.life.companies:
            eventually(self._check_status, company)
            settings = company.settings()
            require(not settings.get("observer"), f"{company.name} is set to be an observer")
        time = self.life.companies[0].ask("/v1/list?limit=1")["time"]
        difference = datetime.fromisoformat(time).timestamp() - self.life.site.now()
        require(abs(difference) < TIME_TOLERANCE_SECONDS, f"the ledger's time is {time}")

    def _check_states(self) -> None:
        digests = {it.name: it.ask("/v1/status")["state_digest"] for it in self.life.companies}
        require_equal("the states", digests, dict.fromkeys(digests, min(digests.values())))

    def _check_status(self, company: Company) -> None:
        for service in company.services.values():
            service.require_alive()
        outcome = company.operate("status", "--check")
        problems = json.loads(outcome.output)["problems"]
        require(outcome.status == 0, f"{company.name} calls for a person: {problems}")
        alerts = company.alerts()
        require(not alerts, f"`status --check` is OK at {company.name}, in spite of {alerts}")
