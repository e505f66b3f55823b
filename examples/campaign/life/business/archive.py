"""One company archives the chain. When it goes, another one continues the same archive."""

import json

from ..companies import Company
from ..expect import eventually, require, require_equal
from ..machines import Service
from ..model import readable_entries
from ..world import Feature, Life

UNIT = "consortium-archive"


class Archive(Feature):
    def __init__(self, life: Life) -> None:
        super().__init__(life)
        self.url = life.options.archive or str(life.site.root / "archive")
        self._keeper: Company | None = None

    @property
    def keeper(self) -> Company:
        assert self._keeper
        return self._keeper

    def work(self) -> None:
        if not self._keeper:
            keeper = self._keeper = self.life.pick()
            options = ["--follow", "--dir", str(keeper.member_dir), "-o", "json"]
            Service(keeper, UNIT, lambda: [keeper.program, "archive", self.url, *options]).start()
        self._height = self.life.await_level()

    def await_height(self, height: int) -> None:
        def check() -> None:
            lines = self.keeper.services[UNIT].lines()
            archived = json.loads(lines[-1])["height"] if lines else 0
            require(archived >= height, f"the archive stays at height {archived}, below {height}")

        eventually(check)

    def check(self) -> None:
        life, reader = self.life, self.life.pick().billing
        self.await_height(self._height)
        options = ["--archive", self.url, "--genesis", "genesis.json", "--key", "billing"]
        found = readable_entries(reader.machine.consortium("list", "", *options).json())
        require_equal(f"as {reader.name} reads the archive", found, life.model.visible_to(reader))

    def release(self, company: Company) -> None:
        if company is self._keeper:
            company.services[UNIT].remove()
            self._keeper = None
