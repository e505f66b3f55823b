"""A file that was imported before a step is recognised after it, so no row is written twice."""

from ..companies import Company
from ..expect import require
from ..world import Feature

ROWS = 3


class Imports(Feature):
    #: The company that has imported the last file, and that file.
    last: tuple[Company, str] | None = None

    def work(self) -> None:
        life = self.life
        if self.last and self.last[0] in life.companies:
            self._import(*self.last, "unchanged")
        rows = "".join(f"{life.unique('row')};{number},50\n" for number in range(ROWS))
        self.last = (life.pick(), f"ID;Amount\n{rows}")
        self._import(*self.last, "created")

    def _import(self, company: Company, file: str, outcome: str) -> None:
        options = ["--prefix", f"people/{company.name}/", "--key-column", "id"]
        options += ["--types", "amount=number"]
        counts = company.billing.run("import", "-", *options, stdin=file).json()
        require(counts[outcome] == ROWS, f"all rows should be {outcome}, but they are {counts}")
