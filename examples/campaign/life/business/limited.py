"""A key that may write only under one prefix keeps that limit through every step."""

from ..companies import Company, Key
from ..expect import require
from ..world import Feature, Life

NAME, PREFIX = "scanner", "scans/"


class Limited(Feature):
    def __init__(self, life: Life) -> None:
        super().__init__(life)
        self._key: Key | None = None

    def work(self) -> None:
        life = self.life
        if not self._key:
            company = life.pick()
            company.operate("client", "add", NAME, "--writes", PREFIX).succeeded()
            self._key = Key(company, NAME, company)
            life.await_level()
        if self._key:
            life.put(self._key, {f"{PREFIX}latest": life.unique("page")})

    def check(self) -> None:
        if key := self._key:
            key.run("submit", "put", "audited", "forged").failed_with("limited to other prefixes")
            listed = self.life.pick().operate("client", "list").json()["signers"]
            found = [it.get("writes") for it in listed if it["name"] == key.name]
            require(found == [[PREFIX]], f"{key.name} is listed with the limit {found}")

    def release(self, company: Company) -> None:
        if self._key and self._key.company is company:
            self._key = None

    def on_successor(self) -> None:
        # `client restore` has carried the limit over, but a successor has no scopes.
        if self._key:
            scopes = f"read:{PREFIX},submit"
            self._key.company.operate("client", "allow", NAME, "--may", scopes).succeeded()
