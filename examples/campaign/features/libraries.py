"""Calls the Python client in this process, and the JavaScript client in one process of Node.js."""

import asyncio
import json
import os
import subprocess
from pathlib import Path
from typing import Any

from life.expect import DEADLINE_SECONDS, require

from consortium import AsyncClient, Genesis, Key

from .business import Invoice, Totals
from .interface import Interface
from .ledger import BUYER, SELLER, Ledger


class Python(Interface):
    def __init__(self, ledger: Ledger) -> None:
        super().__init__(ledger)
        for name in ("CONSORTIUM_HOME", "CARGO_TARGET_DIR"):
            os.environ[name] = ledger.variables[name]
        genesis = Genesis.load(ledger.dir / "ledger/genesis.json")
        self.runner = asyncio.Runner()
        self.seller = AsyncClient(ledger.urls, genesis, Key.named(SELLER), timeout=DEADLINE_SECONDS)
        self.buyer = AsyncClient(ledger.urls, genesis, Key.named(BUYER), timeout=DEADLINE_SECONDS)
        self.entries = self.seller.entries()

    def close(self) -> None:
        self.runner.run(self.seller.close())
        self.runner.run(self.buyer.close())
        self.runner.close()

    def write(self, invoices: list[Invoice]) -> None:
        async def write_all() -> None:
            writes = (self.entries.write(invoice.key, invoice.value) for invoice in invoices)
            await asyncio.gather(*writes)

        self.runner.run(write_all())

    def read(self, invoice: Invoice) -> Invoice:
        return Invoice.of(self.runner.run(self.entries.read(invoice.key)).json())

    def _collect(self, listing: Any) -> list[Invoice]:
        async def collect() -> list[Invoice]:
            return [Invoice.of(entry.json()) async for entry in listing]

        return self.runner.run(collect())

    def list_invoices(self) -> list[Invoice]:
        return self._collect(self.entries.list("invoices/"))

    def history(self, invoice: Invoice) -> list[Invoice]:
        return self._collect(self.entries.history(invoice.key))

    def totals(self, order: str) -> Totals:
        return Totals.of(self.runner.run(self.entries.totals(f"orders/{order}")))

    def list_totals(self) -> dict[str, Totals]:
        orders = self.runner.run(self.entries.list_totals("orders/")).items()
        return {key.decode().removeprefix("orders/"): Totals.of(totals) for key, totals in orders}

    def agree(self, invoices: list[Invoice]) -> None:
        terms = {invoice.key: invoice.value for invoice in invoices}
        proposed = self.runner.run(self.seller.propose(["bob"], terms))
        self.runner.run(self.buyer.accept(proposed.agreement))


def puts(invoices: list[Invoice]) -> object:
    return [{"key": invoice.key, "value": invoice.value} for invoice in invoices]


class JavaScript(Interface):
    """Sends each call to `driver.mjs`, so its time includes one line of JSON in each direction."""

    def __init__(self, ledger: Ledger) -> None:
        super().__init__(ledger)
        keys = [ledger.home / f"{key}.key" for key in (SELLER, BUYER)]
        driver = Path(__file__).with_name("driver.mjs")
        command: list[str | Path] = ["node", driver, "ledger/genesis.json", *keys, *ledger.urls]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        self.process = ledger.site.spawn(command, ledger.variables, cwd=ledger.dir, **pipes)
        self._answer()

    def _answer(self) -> Any:
        assert self.process.stdout
        line = self.process.stdout.readline()
        require(line, "the JavaScript driver has ended")
        return json.loads(line)

    def _call(self, name: str, argument: object) -> Any:
        print(json.dumps([name, argument]), file=self.process.stdin, flush=True)
        return self._answer()

    def write(self, invoices: list[Invoice]) -> None:
        self._call("write", puts(invoices))

    def read(self, invoice: Invoice) -> Invoice:
        return Invoice.of(self._call("read", invoice.key))

    def list_invoices(self) -> list[Invoice]:
        return list(map(Invoice.of, self._call("list", "invoices/")))

    def history(self, invoice: Invoice) -> list[Invoice]:
        return list(map(Invoice.of, self._call("history", invoice.key)))

    def totals(self, order: str) -> Totals:
        return Totals.of(self._call("totals", f"orders/{order}"))

    def list_totals(self) -> dict[str, Totals]:
        orders = self._call("listTotals", "orders/")
        return {key.removeprefix("orders/"): Totals.of(totals) for key, totals in orders}

    def agree(self, invoices: list[Invoice]) -> None:
        self._call("agree", puts(invoices))
