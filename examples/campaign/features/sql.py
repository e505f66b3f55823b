"""Reads the views of `apply` and calls its functions, in one session of psql for each company."""

import json
import secrets
import subprocess
from typing import Any

from life.expect import require
from life.postgres import Server, tool

from .business import Invoice, Totals, put
from .interface import Interface
from .ledger import BUYER, SELLER, Ledger, wait_until

#: The server syncs like one in production, and has the default buffers.
SETTINGS = "fsync = on\nshared_buffers = '128MB'\n"
TOTALS = "SELECT key, delivered, invoiced FROM ledger.orders_totals"


def literal(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"


def new_id() -> str:
    return literal(secrets.token_hex(12))


class Session:
    """Starts `apply` with the client `key` on a new database, and waits until it has everything."""

    def __init__(self, ledger: Ledger, server: Server, key: str) -> None:
        server.sql(f"CREATE DATABASE {key}")
        database = f"host={server.dir} user=postgres dbname={key}"
        options = ["--outbox", "--history", *ledger.options(key)]
        ledger.start(f"apply-{key}", "apply", database, *options)

        command = [str(tool("psql")), "-XAtq", "-v", "ON_ERROR_STOP=1", database]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        self.psql = ledger.site.spawn(command, {"PGCLIENTENCODING": "UTF8"}, **pipes)

        view = "SELECT to_regclass('ledger.invoices') AS name"
        wait_until("the views exist", lambda: self.rows(view)[0]["name"])
        behind = "SELECT FROM ledger.spaces WHERE state <> 'current'"
        wait_until("the tables are current", lambda: not self.rows(behind))
        gaps = "SELECT FROM ledger.history_gaps WHERE reason = 'loading'"
        wait_until("the history is complete", lambda: not self.rows(gaps))

    def rows(self, query: str) -> Any:
        statement = f"SELECT coalesce(jsonb_agg(found), '[]') FROM ({query}) found;"
        print(statement, file=self.psql.stdin, flush=True)
        assert self.psql.stdout
        line = self.psql.stdout.readline()
        require(line, f"psql has failed at: {query[:200]}")
        return json.loads(line)

    def request(self, query: str) -> None:
        """Makes requests in one transaction, and waits until they are settled."""
        self.rows(query)
        pending = "SELECT FROM ledger.outbox WHERE state = 'pending' LIMIT 1"
        wait_until("the requests are settled", lambda: not self.rows(pending))


class Sql(Interface):
    def __init__(self, ledger: Ledger, server: Server) -> None:
        super().__init__(ledger)
        self.server = server
        self.seller = Session(ledger, server, SELLER)

    def prepare_buyer(self) -> None:
        self.buyer = Session(self.ledger, self.server, BUYER)

    def write(self, invoices: list[Invoice]) -> None:
        rows = ", ".join(
            f"({new_id()}, {literal(invoice.key)}, {literal(invoice.value)})"
            for invoice in invoices
        )
        requests = f"(VALUES {rows}) request (id, key, value)"
        self.seller.request(f"SELECT ledger.put(id, key, value) FROM {requests}")

    def read(self, invoice: Invoice) -> Invoice:
        query = f"SELECT value FROM ledger.invoices WHERE key = {literal(invoice.key)}"
        return Invoice.of(self.seller.rows(query)[0]["value"])

    def list_invoices(self) -> list[Invoice]:
        rows = self.seller.rows("SELECT value FROM ledger.invoices")
        return [Invoice.of(row["value"]) for row in rows]

    def history(self, invoice: Invoice) -> list[Invoice]:
        query = f"SELECT value FROM ledger.history WHERE key = {literal(invoice.key)}"
        rows = self.seller.rows(f"{query} ORDER BY time DESC, height DESC, number DESC")
        return [Invoice.of(row["value"]) for row in rows]

    def totals(self, order: str) -> Totals:
        return Totals.of(self.seller.rows(f"{TOTALS} WHERE key = 'orders/{order}'")[0])

    def list_totals(self) -> dict[str, Totals]:
        rows = self.seller.rows(TOTALS)
        return {row["key"].removeprefix("orders/"): Totals.of(row) for row in rows}

    def agree(self, invoices: list[Invoice]) -> None:
        terms = literal(json.dumps({"do": list(map(put, invoices))}))
        self.seller.request(f"SELECT ledger.propose({new_id()}, '{{bob}}', {terms}::jsonb)")
        proposed = "FROM ledger.agreements WHERE state = 'open'"
        wait_until("bob has the agreement", lambda: self.buyer.rows(f"SELECT {proposed}"))
        self.buyer.request(f"SELECT ledger.accept(id, id) {proposed}")
