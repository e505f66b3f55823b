"""What the jobs ask of an interface, and how the command line does it."""

import csv
import io
import json
from abc import ABC, abstractmethod
from collections.abc import Callable
from pathlib import Path
from typing import Any

from .business import Invoice, Totals, put
from .ledger import BUYER, Ledger


class Interface(ABC):
    """Acts for alice. A write returns when it is durable."""

    def __init__(self, ledger: Ledger) -> None:
        self.ledger = ledger

    @abstractmethod
    def write(self, invoices: list[Invoice]) -> None:
        """Writes new invoices in the way that the manual recommends for their number."""

    @abstractmethod
    def read(self, invoice: Invoice) -> Invoice: ...

    @abstractmethod
    def list_invoices(self) -> list[Invoice]: ...

    @abstractmethod
    def history(self, invoice: Invoice) -> list[Invoice]:
        """Returns all versions, newest first."""

    @abstractmethod
    def totals(self, order: str) -> Totals: ...

    @abstractmethod
    def list_totals(self) -> dict[str, Totals]: ...

    @abstractmethod
    def agree(self, invoices: list[Invoice]) -> None:
        """Proposes new invoices to bob, who accepts them through the same kind of interface."""

    def prepare_buyer(self) -> None:  # noqa: B027
        """Starts what bob needs for `agree`."""


class InterfaceWithFiles(Interface):
    @abstractmethod
    def attach(self, invoice: Invoice, file: Path) -> None:
        """Writes a new invoice with `file` as its scan."""

    @abstractmethod
    def fetch(self, invoice: Invoice) -> bytes: ...

    @abstractmethod
    def import_invoices(self, file: Path) -> None: ...

    @abstractmethod
    def export(self) -> Callable[[], list[Invoice]]:
        """Returns a function that parses the exported file, so that this is not timed."""


def invoices_of(listing: Any) -> list[Invoice]:
    return [Invoice.of(json.loads(entry["value"])) for entry in listing["entries"]]


def csv_invoices(text: str) -> list[Invoice]:
    invoices = []
    for row in csv.DictReader(io.StringIO(text)):
        # An apostrophe keeps a spreadsheet from changing a text.
        fields = {name: row[f"value.{name}"].removeprefix("'") for name in Invoice._fields}
        invoices.append(Invoice.of(fields))
    return invoices


class CommandLine(InterfaceWithFiles):
    """Each call starts the program, which is part of its time."""

    def _json(self, *arguments: str) -> Any:
        return self.ledger.as_client(*arguments, "-o", "json").json()

    def write(self, invoices: list[Invoice]) -> None:
        if len(invoices) == 1:
            self.ledger.as_client("submit", "put", invoices[0].key, invoices[0].value)
        else:
            self.ledger.submit(map(put, invoices))

    def read(self, invoice: Invoice) -> Invoice:
        return Invoice.of(self.ledger.as_client("get", invoice.key).json())

    def list_invoices(self) -> list[Invoice]:
        return invoices_of(self._json("list", "invoices/"))

    def history(self, invoice: Invoice) -> list[Invoice]:
        return invoices_of(self._json("history", invoice.key))

    def totals(self, order: str) -> Totals:
        return Totals.of(self._json("get", f"orders/{order}", "--totals")["totals"])

    def list_totals(self) -> dict[str, Totals]:
        orders = self._json("list", "orders/", "--totals")["records"]
        return {
            order["key"].removeprefix("orders/"): Totals.of(order["totals"]) for order in orders
        }

    def agree(self, invoices: list[Invoice]) -> None:
        terms = json.dumps({"transact": {"do": list(map(put, invoices))}})
        proposed = self.ledger.as_client("agreement", "propose", "--with", "bob", terms)
        self.ledger.as_client("agreement", "accept", proposed.output.strip(), key=BUYER)

    def attach(self, invoice: Invoice, file: Path) -> None:
        write = ["submit", "put", invoice.key, invoice.value]
        self.ledger.as_client(*write, "--attach", f"scan={file}")

    def fetch(self, invoice: Invoice) -> bytes:
        self.ledger.as_client("file", "get", invoice.key, "--out", "copy")
        return (self.ledger.dir / "copy").read_bytes()

    def import_invoices(self, file: Path) -> None:
        self.ledger.as_client("import", file, "--prefix", "invoices/", "--locale", "en-GB")

    def export(self) -> Callable[[], list[Invoice]]:
        text = self.ledger.as_client("list", "invoices/", "-o", "csv", "--fields").output
        return lambda: csv_invoices(text)
