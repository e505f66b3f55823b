"""Each company's application writes invoices to a space with rules, in which nobody else may."""

import json

from ..companies import Company
from ..expect import require_equal
from ..world import Feature
from . import limited

RULES = "\"amounts are positive\" = 'new.cents > 0'\n"
#: A replaced invoice stays in the history for this long.
RETENTION_DAYS = 7 * 365


class Invoices(Feature):
    def welcome(self, company: Company) -> None:
        (company.dir / "rules.toml").write_text(RULES)
        terms = ["--writers", company.billing.name, "--rules", "rules.toml"]
        terms += ["--keep-for", f"{RETENTION_DAYS}days"]
        company.operate("space", "create", f"invoices/{company.name}/", *terms).succeeded()

    def work(self) -> None:
        life = self.life
        for company in life.companies:
            invoice = json.dumps({"cents": life.random.randrange(1, 10**6)})
            life.put(company.billing, {f"invoices/{company.name}/1": invoice})

    def check(self) -> None:
        life = self.life
        owner, judge = life.random.sample(life.companies, 2)
        key, valid = f"invoices/{owner.name}/1", '{"cents": 1}'
        signer = life.random.choice([owner.billing, life.random.choice(life.all_keys())])
        if signer is owner.billing:
            signer.run("submit", "put", key, '{"cents": 0}').failed_with("amounts are positive")
        else:
            signer.run("submit", "put", key, valid).failed_with("denied")

        # Dry runs are cheap enough to try every key that has a name.
        results = {}
        for named in judge.ask("/v1/signers")["signers"]:
            write = {"signer": named["key"], "operation": {"put": {"key": key, "value": valid}}}
            results[named["name"]] = judge.ask("/v1/dry-run", write)["result"]["code_name"]
        expected = {it.name: "done" if it is owner.billing else "denied" for it in life.all_keys()}
        expected |= {it: "limited" for it in results if it.endswith(f"/{limited.NAME}")}
        require_equal(f"writing {key}", results, expected)
