"""Personal data in forgettable spaces survives every step, until its owner erases it."""

from ..companies import Company
from ..expect import eventually, require
from ..questions import FORGOTTEN, Question
from ..world import Feature, Life
from .retries import Retries

#: A value is erased after this many steps.
VALUES_KEPT = 3


class People(Feature):
    def __init__(self, life: Life) -> None:
        super().__init__(life)
        self._kept: list[tuple[Company, str, str]] = []
        self._erased: list[str] = []

    def welcome(self, company: Company) -> None:
        terms = ["--forgettable", "--writers", company.name]
        company.operate("space", "create", f"people/{company.name}/", *terms).succeeded()

    def work(self) -> None:
        life, owner = self.life, self.life.pick()
        key = life.unique(f"people/{owner.name}/")
        value = life.model.new_secret(lambda path: "forgettable" in path.parts)
        # The salt of a write with an id is derived, and that of any other is random.
        if life.random.random() < 0.5:
            life.feature(Retries).write(owner.billing, key, value)
        else:
            owner.billing.run_through(life.pick(), "submit", "put", key, value).succeeded()
        life.questions.remember(Question("a forgettable value", key, value, "prove"))
        self._kept.append((owner, key, value))
        if len(self._kept) > VALUES_KEPT:
            owner, key, value = self._kept.pop(0)
            if owner in life.companies:
                owner.identity.run("forget", key).succeeded()
                life.model.secrets[value] = lambda _: False
                life.questions.replace(Question("an erased key", key, FORGOTTEN))
                self._erased.append(key)

    def oldest(self) -> dict[str, str]:
        """Returns the oldest entry that is not erased."""
        _, key, value = self._kept[0]
        return {key: value}

    def check(self) -> None:
        life = self.life
        for _, key, value in self._kept:
            entry = life.companies[0].ask(f"/v1/record?key={key}")["entries"][0]
            require(entry["version"] == 1, f"{key} was written more than once")
            path = f"/v1/forgettable?key={key}&digest={entry['value'].split(':')[1]}"
            for company in life.companies:
                found = eventually(company.ask, path)["value"]
                require(found == value, f"{company.name} has {found} in {key} instead of {value}")
        if self._erased:
            outcome = life.pick().operate("get", life.random.choice(self._erased))
            outcome.failed_with("forgotten", "erased")
