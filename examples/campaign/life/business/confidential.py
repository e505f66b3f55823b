"""Each company shares deals with partners, and its application keeps notes that only it reads."""

from collections import defaultdict

from ..companies import Company, Key
from ..model import Space, is_modelled
from ..world import Feature


class Confidential(Feature):
    def welcome(self, company: Company) -> None:
        first, second = self.life.random.sample(self.life.partners(company), 2)
        self._create("deals", [company.identity, company.billing, first.identity, second.billing])
        self._create("notes", [company.billing], "--hide-keys")

    def _create(self, name: str, readers: list[Key], *options: str) -> None:
        owner = readers[0]
        prefix = f"_private/{owner.company.name}/{name}/"
        rights = ["--writers", "everybody", "--readers", ",".join(it.name for it in readers)]
        owner.run("space", "create", prefix, *rights, *options).succeeded()
        space = Space(prefix, owner, readers)
        self.life.model.spaces.append(space)
        # This entry is never written again, so reading it needs the secret of the first epoch.
        self.life.put(owner, {f"{prefix}first": self._secret(space)})

    def _secret(self, space: Space) -> str:
        return self.life.model.new_secret(space.may_be_in)

    def work(self) -> None:
        life = self.life
        writes: dict[Key, dict[str, str]] = defaultdict(dict)
        for space in life.model.spaces:
            if space.owner and is_modelled(space.prefix):
                writer = life.random.choice(space.readers)
                writes[writer][f"{space.prefix}latest"] = self._secret(space)
        for writer, entries in writes.items():
            life.put(writer, entries)
