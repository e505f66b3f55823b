"""An application reads and writes two spaces only through its database, as `sql.md` describes."""

import json
from urllib.parse import quote

from ..companies import Company
from ..expect import eventually, require, require_equal
from ..machines import Arguments, Service
from ..model import Space
from ..postgres import Server
from ..world import Feature, Life
from .tables import Tables

UNIT = "consortium-apply@ledger"


class Outbox(Feature):
    def __init__(self, life: Life) -> None:
        super().__init__(life)
        self._company: Company | None = None
        self._database = ""
        #: The call and the key of each request, which the application can repeat.
        self._requests: dict[str, tuple[str, str]] = {}

    @property
    def server(self) -> Server:
        return self.life.feature(Tables).copies

    def _sql(self, statement: str) -> str:
        return self.server.sql(statement, self._database)

    def _prefixes(self) -> dict[str, str]:
        assert self._company
        name = self._company.name
        return {"invoices": f"invoices/{name}/", "notes": f"_private/{name}/notes/"}

    def _notes(self) -> Space:
        return next(it for it in self.life.model.spaces if it.prefix == self._prefixes()["notes"])

    def _command(self) -> Arguments:
        assert self._company
        spaces = ",".join(f"{name}={prefix}" for name, prefix in self._prefixes().items())
        database = f"host={self.server.dir} user=postgres dbname={self._database}"
        options = ["--spaces", spaces, "--outbox", "--except", self._company.name]
        return [
            self._company.program,
            "apply",
            database,
            *options,
            *self._company.billing.options(),
        ]

    def _begin(self) -> None:
        company = self._company = self.life.pick()
        self._database, self._requests = self.life.unique("books"), {}
        self.server.sql(f"CREATE DATABASE {self._database}")
        self._notes().copied_to = self.server.dir
        Service(company, UNIT, self._command).start()
        eventually(self._settle)

    def _put(self, table: str, value: str) -> None:
        """Writes a new key, whose version in the model exposes a request that executes twice."""
        name = self.life.unique("sql")
        key = self._prefixes()[table] + name
        self._requests[name] = (f"SELECT ledger.put('{name}', '{key}', '{value}'::text);", key)
        self._sql(self._requests[name][0])
        self.life.model.record(key, value)

    def repeat_requests(self) -> None:
        """Sends the last requests again, without knowing which of them the database has lost."""
        self._sql("".join(call for call, _ in list(self._requests.values())[-3:]))

    def meanwhile(self) -> None:
        if self._company:
            self._put("invoices", json.dumps({"cents": 1}))

    def work(self) -> None:
        if not self._company:
            self._begin()
        eventually(self._settle)
        self._put("notes", self.life.model.new_secret(self._notes().may_be_in))
        self._put("invoices", json.dumps({"cents": 2}))
        name, key = self.life.unique("invalid"), self._prefixes()["invoices"] + "1"
        self._sql(f"BEGIN; SELECT ledger.delete('never', '{key}'); ROLLBACK")
        self._sql(f"SELECT ledger.put('{name}', '{key}', jsonb_build_object('cents', 0))")
        eventually(self._settle)
        outcome = self._sql(f"SELECT state, message FROM ledger.outbox WHERE id = '{name}'")
        is_explained = outcome.startswith("rejected|") and "amounts are positive" in outcome
        require(is_explained, f"an invalid invoice has the outcome {outcome}")

    def _settle(self) -> None:
        """Requires that no request is open, and resolves unknown ones as the page advises."""
        assert self._company
        self._company.services[UNIT].require_alive()
        for name in self._sql("SELECT id FROM ledger.outbox WHERE state = 'unknown'").split():
            self.life.await_level()
            history = self._company.ask(f"/v1/history?key={quote(self._requests[name][1])}")
            state = "executed" if history["entries"] else "pending"
            self._sql(f"SELECT ledger.resolve('{name}', '{state}')")
        unsettled = self._sql("SELECT id FROM ledger.outbox WHERE state = 'pending'")
        require(not unsettled, f"these requests stay pending: {unsettled.split()}")

    def check(self) -> None:
        eventually(self._compare)

    def _compare(self) -> None:
        entries = self.life.model.entries
        for table, prefix in self._prefixes().items():
            rows = self._sql(f"SELECT key, convert_from(raw, 'UTF8') FROM ledger.{table}")
            found = dict(row.split("|", 1) for row in rows.splitlines())
            expected = {key: it.value for key, it in entries.items() if key.startswith(prefix)}
            require_equal(f"in ledger.{table}", found, expected)

    def release(self, company: Company) -> None:
        if company is self._company:
            eventually(self._settle)
            company.services[UNIT].remove()
            self.server.sql(f"DROP DATABASE {self._database} WITH (FORCE)")
            self._company = None

    def on_successor(self) -> None:
        assert self._company
        self._company.services[UNIT].start("--again")
