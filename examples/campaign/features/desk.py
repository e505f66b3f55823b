"""Calls a desk's HTTP API on one connection, as a company's program would."""

import io
import json
import secrets
from collections.abc import Callable
from datetime import date, timedelta
from http.client import HTTPConnection
from pathlib import Path
from typing import Any
from xml.etree import ElementTree
from zipfile import ZipFile

from life.expect import DEADLINE_SECONDS, require

from .business import Invoice, Totals
from .interface import InterfaceWithFiles
from .ledger import BUYER, SELLER, Ledger, wait_until

INVOICES, ORDERS = "/v1/spaces/invoices", "/v1/spaces/orders"
#: This many invoices fit well into one transaction.
CHANGES_PER_REQUEST = 50
#: A workbook counts days from this one.
WORKBOOK_EPOCH = date(1899, 12, 30)


class Connection:
    """Starts a desk with the client `key`, and connects to it with a token for everything."""

    def __init__(self, ledger: Ledger, key: str) -> None:
        directory = ledger.dir / f"desk-{key}"
        directory.mkdir()
        (directory / "desk.toml").write_text('listen = "127.0.0.1:0"\n')
        place = ["--desk-dir", str(directory)]
        ledger.start(directory.name, "desk", "start", *place, *ledger.options(key))
        address = directory / "address"
        wait_until("the desk listens", lambda: address.exists() and address.read_text())

        add = [str(ledger.program), "desk", "token", "add", "erp", "--write", "*", "--approve", "*"]
        self._token = ledger.run([*add, *place]).succeeded().output.strip()
        host = address.read_text().strip().removeprefix("http://")
        self._http = HTTPConnection(host, timeout=DEADLINE_SECONDS)

    def send(self, path: str, body: bytes | None = None, media_type: str = "") -> bytes:
        headers = {"Authorization": f"Bearer {self._token}"}
        if body is not None:
            headers["Content-Type"] = media_type or "application/octet-stream"
            headers["Idempotency-Key"] = secrets.token_hex(12)
        self._http.request("GET" if body is None else "POST", path, body, headers)
        response = self._http.getresponse()
        content = response.read()
        require(response.status == 200, f"{path} gives {response.status}: {content[:500]!r}")
        return content

    def get(self, path: str) -> Any:
        return json.loads(self.send(path))

    def post(self, path: str, body: object) -> Any:
        return json.loads(self.send(path, json.dumps(body).encode(), "application/json"))


def change(invoice: Invoice, **more_fields: object) -> object:
    fields = invoice._asdict() | more_fields
    return {"action": "put", "space": "invoices", "version": 0, "fields": fields}


def workbook_invoices(workbook: bytes) -> list[Invoice]:
    with ZipFile(io.BytesIO(workbook)) as parts:
        shared = ElementTree.fromstring(parts.read("xl/sharedStrings.xml"))
        sheet = ElementTree.fromstring(parts.read("xl/worksheets/sheet1.xml"))
    texts = ["".join(text.itertext()) for text in shared]

    rows = []
    for row in sheet.iterfind(".//{*}row"):
        cells = {}
        for cell in row:
            text = "".join(cell.itertext())
            column = cell.attrib["r"].rstrip("0123456789")
            cells[column] = texts[int(text)] if cell.get("t") == "s" else text
        rows.append(cells)

    invoices = []
    for cells in rows[1:]:
        fields = {rows[0][column].lower(): text for column, text in cells.items()}
        fields["due"] = str(WORKBOOK_EPOCH + timedelta(int(fields["due"])))
        invoices.append(Invoice.of(fields))
    return invoices


class Desk(InterfaceWithFiles):
    def __init__(self, ledger: Ledger) -> None:
        super().__init__(ledger)
        self.seller = self._start(SELLER)

    def prepare_buyer(self) -> None:
        self.buyer = self._start(BUYER)

    def _start(self, key: str) -> Connection:
        desk = Connection(self.ledger, key)
        partial = f"{INVOICES}/partial-records?limit=0"
        wait_until("the desk has all records", lambda: not desk.get(partial)["gaps"])
        return desk

    def write(self, invoices: list[Invoice]) -> None:
        for start in range(0, len(invoices), CHANGES_PER_REQUEST):
            changes = [change(invoice) for invoice in invoices[start : start + CHANGES_PER_REQUEST]]
            self.seller.post("/v1/writes", {"changes": changes})

    def _fields(self, invoice: Invoice) -> Any:
        return self.seller.get(f"{INVOICES}/record?key={invoice.name}")["fields"]

    def read(self, invoice: Invoice) -> Invoice:
        return Invoice.of(self._fields(invoice))

    def _list(self, query: str) -> list[Any]:
        records: list[Any] = []
        after = ""
        while page := self.seller.get(query + after)["records"]:
            records += page
            after = f"&filter=_key:gt:{page[-1]['key']}"
        return records

    def list_invoices(self) -> list[Invoice]:
        records = self._list(f"{INVOICES}/records?limit=1000")
        return [Invoice.of(record["fields"]) for record in records]

    def history(self, invoice: Invoice) -> list[Invoice]:
        path = f"{INVOICES}/history?key={invoice.name}"
        page = self.seller.get(path)
        versions = page["versions"]
        while "next" in page:
            page = self.seller.get(f"{path}&from={page['next']}")
            versions += page["versions"]
        return [Invoice.of(version["fields"]) for version in versions]

    def totals(self, order: str) -> Totals:
        totals = self.seller.get(f"{ORDERS}/record?key={order}")["totals"]
        return Totals.of({total["name"]: total["value"] for total in totals})

    def list_totals(self) -> dict[str, Totals]:
        orders = self._list(f"{ORDERS}/records?limit=1000&totals=true")
        return {order["key"]: Totals.of(order["fields"]) for order in orders}

    def agree(self, invoices: list[Invoice]) -> None:
        proposal = {"changes": [change(invoice) for invoice in invoices], "parties": ["bob"]}
        path = "/v1/agreements/" + self.seller.post("/v1/proposals", proposal)["id"]
        self.buyer.post(f"{path}/accept", {"digest": self.buyer.get(path)["digest"]})

    def attach(self, invoice: Invoice, file: Path) -> None:
        path = f"{INVOICES}/documents?name={file.name}&key={invoice.name}"
        scan = json.loads(self.seller.send(path, file.read_bytes()))
        self.seller.post("/v1/writes", {"changes": [change(invoice, scan=scan)]})

    def fetch(self, invoice: Invoice) -> bytes:
        digest = self._fields(invoice)["scan"]["sha256"]
        return self.seller.send(f"{INVOICES}/document?key={invoice.name}&sha256={digest}")

    def import_invoices(self, file: Path) -> None:
        query = f"name={file.name}&locale=en-GB"
        content = file.read_bytes()
        preview = json.loads(self.seller.send(f"{INVOICES}/import-previews?{query}", content))
        self.seller.send(f"{INVOICES}/imports?{query}&digest={preview['digest']}", content)

    def export(self) -> Callable[[], list[Invoice]]:
        workbook = self.seller.send(f"{INVOICES}/workbook")
        return lambda: workbook_invoices(workbook)
