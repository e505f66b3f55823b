"""Makes up alice's orders and invoices, whose fields `rulebook.toml` declares."""

import csv
import io
import json
import random
from collections.abc import Iterable, Mapping
from datetime import date, timedelta
from typing import Any, NamedTuple, Self

COMPANIES = ("alice", "bob", "carol", "dave")
#: This order of bob's has half of all invoices.
LARGE_ORDER = "PO-00000"
INVOICES_PER_ORDER = 10

GOODS = ("Zahnräder, gehärtet", "Vis à tête fraisée", "Łożyska kulkowe", "Válvulas de presión")
PLACES = ("Besançon", "Malmö", "Plzeň", "São João da Madeira", "Düsseldorf", "L'Haÿ-les-Roses")


class Invoice(NamedTuple):
    order: str
    number: str
    description: str
    quantity: int
    due: str
    net: float

    @classmethod
    def of(cls, fields: Mapping[str, Any]) -> Self:
        """Accepts numbers as text too, as a desk and a CSV file give them."""
        values = {name: fields[name] for name in cls._fields}
        values["quantity"] = int(fields["quantity"])
        values["net"] = float(fields["net"])
        return cls(**values)

    @property
    def name(self) -> str:
        """The key without the space's prefix."""
        return f"{self.order}/{self.number}"

    @property
    def key(self) -> str:
        return f"invoices/{self.name}"

    @property
    def value(self) -> str:
        return json.dumps(self._asdict(), ensure_ascii=False)


class Totals(NamedTuple):
    delivered: int
    invoiced: float

    @classmethod
    def of(cls, figures: Mapping[str, Any]) -> Self:
        return cls(int(figures["delivered"]), float(figures["invoiced"]))


class Business:
    """The records with which each ledger begins, and a source of further ones."""

    def __init__(self, invoice_count: int, version_count: int, seed: int) -> None:
        self.random = random.Random(seed)
        self._number = 0

        half = invoice_count // 2
        order_count = max(1, half // INVOICES_PER_ORDER)
        self.buyers = {LARGE_ORDER: "bob"}
        for number in range(1, order_count + 1):
            self.buyers[f"PO-{number:05}"] = self.random.choice(COMPANIES[1:])

        self.invoices = self.new_invoices(half, LARGE_ORDER)
        self.invoices += self.new_invoices(invoice_count - half)

        #: The versions of the last invoice, oldest first.
        self.versions = [self.invoices[-1]]
        for _ in range(version_count - 1):
            self.versions.append(self.invoices[-1]._replace(net=self._amount()))
        self.invoices[-1] = self.versions[-1]

    def _amount(self) -> float:
        return round(1 + self.random.lognormvariate(6, 1.5), 2)

    def new_invoices(self, count: int, order: str | None = None) -> list[Invoice]:
        """Returns invoices for `order`, or else each for a random one of the small orders."""
        small_orders = list(self.buyers)[1:]
        invoices = []
        for _ in range(count):
            self._number += 1
            goods = f"{self.random.choice(GOODS)} M{self.random.randint(3, 48)}"
            invoice = Invoice(
                order=order or self.random.choice(small_orders),
                number=f"RE-{self._number:06}",
                description=f"{goods}, delivered to {self.random.choice(PLACES)}",
                quantity=self.random.randint(1, 500),
                due=str(date(2027, 1, 1) + timedelta(self.random.randrange(365))),
                net=self._amount(),
            )
            invoices.append(invoice)
        return invoices

    def totals(self) -> dict[str, Totals]:
        totals = dict.fromkeys(self.buyers, Totals(0, 0))
        for invoice in self.invoices:
            delivered, invoiced = totals[invoice.order]
            invoiced = round(invoiced + invoice.net, 2)
            totals[invoice.order] = Totals(delivered + invoice.quantity, invoiced)
        return totals


def put(invoice: Invoice) -> dict[str, Any]:
    return {"put": {"key": invoice.key, "value": invoice.value}}


def spreadsheet(invoices: Iterable[Invoice]) -> str:
    file = io.StringIO()
    csv.writer(file).writerows([Invoice._fields, *invoices])
    return file.getvalue()
