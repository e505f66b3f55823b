"""Deleted keys leave a space with a short history, and their version numbers never repeat."""

from ..companies import Company
from ..expect import eventually, require
from ..world import Feature, Life


class Queues(Feature):
    def __init__(self, life: Life) -> None:
        super().__init__(life)
        self._versions: dict[str, int] = {}

    def welcome(self, company: Company) -> None:
        terms = ["--keep-for", "1s", "--writers", company.name]
        company.operate("space", "create", f"queue/{company.name}/", *terms).succeeded()

    def work(self) -> None:
        owner = self.life.pick()
        key = f"queue/{owner.name}/job"
        eventually(self._check_gone, owner, key)
        owner.billing.run("submit", "put", key, "waiting").succeeded()
        number = eventually(self._current_version, owner, key)
        require(number > self._versions.get(key, 0), f"{key} has version {number} again")
        owner.billing.run("submit", "del", key).succeeded()
        self._versions[key] = number + 1

    def _check_gone(self, owner: Company, key: str) -> None:
        # Markers expire only while the ledger produces blocks.
        owner.billing.run("submit", "del", key)
        require(not owner.ask(f"/v1/record?key={key}")["entries"], f"{key} has not expired")

    def _current_version(self, owner: Company, key: str) -> int:
        entries = owner.ask(f"/v1/record?key={key}")["entries"]
        require(bool(entries) and entries[0]["state"] == "present", f"{key} is not written yet")
        return int(entries[0]["version"])
