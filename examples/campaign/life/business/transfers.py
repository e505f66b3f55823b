"""Each company moves exact decimal amounts between two accounts, under rules of revision 2."""

import json
from decimal import Decimal

from ..companies import Company
from ..machines import Outcome
from ..world import Feature, Life

RULES = """
"the total is zero" = 'changes.map(c, c.new - (c.old == null ? 0 : c.old)).sum() == 0'
"the account is its own" = 'signers.exists(s, key.split("/")[1] == s.split("/")[0])'
"""


class Transfers(Feature):
    def __init__(self, life: Life) -> None:
        super().__init__(life)
        self.balances: dict[Company, Decimal] = {}

    def open_accounts(self, company: Company) -> None:
        (company.dir / "transfers.toml").write_text(RULES)
        terms = ["--writers", company.billing.name, "--rules", "transfers.toml"]
        company.operate("space", "create", f"accounts/{company.name}/", *terms).succeeded()
        self.balances[company] = Decimal(0)

    def work(self) -> None:
        life = self.life
        company = life.pick()
        if company not in self.balances:
            self.open_accounts(company)
        self.balances[company] += Decimal(life.random.randrange(1, 1000)) / 100
        entries = self.entries(company, Decimal(0))
        self.submit(company, entries).succeeded()
        for key, value in entries.items():
            life.model.record(key, value)

    def check(self) -> None:
        # Under revision 1, the rule would fail on the fractions instead of being false.
        if companies := [it for it in self.life.companies if it in self.balances]:
            company = self.life.random.choice(companies)
            self.submit(company, self.entries(company, Decimal("0.01"))).failed_with("is not met")

    def entries(self, company: Company, surplus: Decimal) -> dict[str, str]:
        prefix, balance = f"accounts/{company.name}/", self.balances[company]
        return {prefix + "debit": str(-balance), prefix + "credit": str(balance + surplus)}

    def submit(self, company: Company, entries: dict[str, str]) -> Outcome:
        puts = [{"put": {"key": key, "value": value}} for key, value in entries.items()]
        return company.billing.run("submit", json.dumps({"transact": {"do": puts}}))
