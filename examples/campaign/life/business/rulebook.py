"""The companies keep a rulebook with typed spaces for each, and revise it after every step."""

import json

from ..companies import Company
from ..expect import eventually, require
from ..world import Feature, Life
from . import desks, sales

#: `Leaks` writes this key.
NOTICE = """
[spaces.notice]
prefix = "notice"
owner = "{name}"
writers = ["everybody"]
fields = {{ text = "text" }}
"""
SPACE = """
[spaces.stock_{name}]
prefix = "stock/{name}/"
owner = "{name}"
writers = ["{name}/billing"]
fields = {{ count = "integer" }}
rules = {{ "the count is small" = "new.count < 1000000" }}
"""


class Rulebook(Feature):
    def __init__(self, life: Life) -> None:
        super().__init__(life)
        self.texts: list[str] = []
        #: The company that has written last, and the version of the rulebook that was in effect.
        self.last_write: tuple[Company, int] | None = None

    def work(self) -> None:
        life = self.life
        self._revise()

        company = life.pick()
        key, count = self._key(company), life.random.randrange(1000)
        value = json.dumps({"count": count})
        if key in life.model.entries:
            company.billing.run("submit", "set", key, f"count:={count}").succeeded()
            life.model.record(key, value)
        else:
            life.put(company.billing, {key: value})
        self.last_write = (company, len(self.texts))

    def _revise(self) -> None:
        """Adopts a text that names the present companies. The spaces of the others stay behind."""
        life = self.life
        text = f'edition = 2\ntitle = "Version {len(self.texts) + 1}"\n'
        text += NOTICE.format(name=life.companies[0].name)
        spaces = SPACE + sales.SPACE + desks.SPACE
        text += "".join(spaces.format(name=it.name) for it in life.companies)

        proposer, *others = life.random.sample(life.companies, len(life.companies))
        for company in life.companies:
            (company.dir / "rulebook.toml").write_text(text)
        proposer.operate("rulebook", "propose", "rulebook.toml").succeeded()
        others[0].await_warning("rulebook waits")
        eventually(others[0].require_alert, "rulebook")

        # The rulebook can take effect before the last of them, whose command must succeed too.
        for company in others:
            life.await_level()
            outcome = company.operate("rulebook", "approve", "rulebook.toml")
            outcome.succeeded()
        self.texts.append(text)
        require(outcome.json().get("version") == len(self.texts), f"not in effect: {outcome}")
        life.await_level()

    def check(self) -> None:
        if not self.last_write:
            return
        life, (company, governing) = self.life, self.last_write
        key, reader = self._key(company), life.pick()
        company.billing.run("submit", "put", key, '{"count": 0.5}').failed_with("count must be")
        company.billing.run("submit", "set", key, "count:=1000000").failed_with("count is small")

        change = ["space", "change", f"stock/{company.name}/", "--add-writers", "everybody"]
        company.operate(*change).failed_with("rulebook")

        number = life.random.randrange(len(self.texts)) + 1
        shown = reader.operate("rulebook", "show", str(number)).json()["text"]
        require(shown == self.texts[number - 1], f"version {number} has another text: {shown}")

        proof = life.unique("governed")
        version = str(life.model.entries[key].version)
        reader.operate("rulebook", "prove", key, "--version", version, "--proof", proof).succeeded()
        verified = reader.consortium("verify", "--genesis", life.genesis, "--proof", proof).json()
        found = verified["proof"]["pages"]["governing"]["rulebook"]["version"]
        require(found == governing, f"{key} was governed by {found} instead of {governing}")

    def _key(self, company: Company) -> str:
        return f"stock/{company.name}/gears"
