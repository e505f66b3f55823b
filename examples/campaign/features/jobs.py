"""The jobs that are timed. Each one checks its result outside the time."""

import json
import os
import shutil
import signal
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import NamedTuple
from urllib.request import ProxyHandler, build_opener

from life.expect import eventually, require, require_equal

from .business import LARGE_ORDER, Business, Invoice, spreadsheet
from .interface import CommandLine, Interface, InterfaceWithFiles, invoices_of
from .ledger import SELLER, Ledger, wait_until
from .libraries import Python

#: The number of invoices that the job `read` reads at both sizes.
READS = 20
#: The number of concurrent writes with which a ledger gets its initial invoices.
FILL_WRITES = 250


class Sizes(NamedTuple):
    records: int
    versions: int
    single_writes: int
    bulk_writes: int
    agreed_records: int
    document_kib: int


#: The feature, the job, and what its size means, in the order of the table.
ROWS = {
    "write singly": ("write", "Write, waiting for each", "{single_writes} new invoices"),
    "write": ("write", "Write many at once", "{bulk_writes} new invoices"),
    "read": ("read", f"Read {READS} invoices in turn", "{records} invoices on the ledger"),
    "start": ("list", "Start, and load a copy", "{records} invoices on the ledger"),
    "list": ("list", "List", "{records} invoices"),
    "history": ("history", "History", "{versions} versions of an invoice"),
    "agreement": ("agreement", "Propose and accept", "{agreed_records} invoices in an agreement"),
    "total": ("total", "Totals of one order", "{records} invoices, half of them in that order"),
    "totals": ("total", "Then the totals of all orders", "{records} invoices"),
    "attach": ("document", "Attach a document", "{document_kib} KiB"),
    "fetch": ("document", "Fetch it", "{document_kib} KiB"),
    "import": ("import", "Import CSV", "{bulk_writes} new invoices"),
    "export": ("export", "Export CSV, or a workbook at the desk", "{records} invoices"),
    "closing": ("closing", "Close a space", "{records} invoices"),
    "bootstrap": ("bootstrap", "Bootstrap a wiped member", "{records} invoices on the ledger"),
    "archive": ("restore", "Archive the ledger", "{records} invoices on the ledger"),
    "restore": ("restore", "Restore it, and start a member", "{records} invoices on the ledger"),
}


def require_same(found: list[Invoice], expected: list[Invoice]) -> None:
    differences = sorted(set(found) ^ set(expected))
    require(not differences, f"these invoices are wrong or missing: {differences[:4]}")
    require(len(found) == len(expected), "an invoice is listed twice")


def height_at(url: str) -> int:
    """Returns the height of a member, or -1 if it is down or has no chain yet."""
    try:
        with build_opener(ProxyHandler({})).open(f"{url}/v1/status", timeout=10) as response:
            return int(json.load(response).get("height", -1))
    except OSError:
        return -1


class Jobs:
    """Runs jobs on one ledger, and keeps their times by the names in `ROWS`."""

    def __init__(self, ledger: Ledger, sizes: Sizes, features: list[str], seed: int) -> None:
        self.ledger = ledger
        self.sizes = sizes
        self.features = features
        self.business = Business(sizes.records, sizes.versions, seed)
        self.seconds: dict[str, float] = {}

    @contextmanager
    def timed(self, row: str) -> Iterator[None]:
        start = time.monotonic()
        yield
        self.seconds[row] = time.monotonic() - start

    def found_ledger(self) -> None:
        self.ledger.found(self.business)
        invoices = self.business.invoices[:-1]
        with closing(Python(self.ledger)) as client:
            for start in range(0, len(invoices), FILL_WRITES):
                client.write(invoices[start : start + FILL_WRITES])
            for version in self.business.versions:
                client.write([version])

    def use(self, interface: Interface) -> None:
        """The jobs that only read come first, so that they see just the initial records."""
        if "read" in self.features:
            self._read(interface)
        if "list" in self.features:
            self._list(interface)
        if "history" in self.features:
            self._history(interface)
        if "total" in self.features:
            self._totals(interface)
        if "export" in self.features and isinstance(interface, InterfaceWithFiles):
            self._export(interface)

        if "write" in self.features:
            self._write(interface)
        if "import" in self.features and isinstance(interface, InterfaceWithFiles):
            self._import(interface)
        if "document" in self.features and isinstance(interface, InterfaceWithFiles):
            self._document(interface)
        if "agreement" in self.features:
            self._agree(interface)
        self._check_ledger()

    def operate(self) -> None:
        """Runs the procedures of operators, which only the command line offers."""
        if "restore" in self.features:
            self._restore()
        if "bootstrap" in self.features:
            self._bootstrap()
        if "closing" in self.features:
            self._close()
        self._check_ledger()

    def _check_ledger(self) -> None:
        require_same(CommandLine(self.ledger).list_invoices(), self.business.invoices)

    def _new_invoices(self, count: int, order: str | None = None) -> list[Invoice]:
        """Returns invoices that the ledger must have at the end."""
        invoices = self.business.new_invoices(count, order)
        self.business.invoices += invoices
        return invoices

    def _read(self, interface: Interface) -> None:
        wanted = self.business.random.choices(self.business.invoices, k=READS)
        with self.timed("read"):
            found = [interface.read(invoice) for invoice in wanted]
        require_same(found, wanted)

    def _list(self, interface: Interface) -> None:
        with self.timed("list"):
            found = interface.list_invoices()
        require_same(found, self.business.invoices)

    def _history(self, interface: Interface) -> None:
        versions = self.business.versions
        with self.timed("history"):
            found = interface.history(versions[0])
        require(found == versions[::-1], f"the history differs, and begins with {found[:2]}")

    def _totals(self, interface: Interface) -> None:
        expected = self.business.totals()
        with self.timed("total"):
            totals = interface.totals(LARGE_ORDER)
        require(totals == expected[LARGE_ORDER], f"{totals} is not {expected[LARGE_ORDER]}")

        with self.timed("totals"):
            listed = interface.list_totals()
        require_equal("the totals", listed, expected)

    def _export(self, interface: InterfaceWithFiles) -> None:
        with self.timed("export"):
            parse = interface.export()
        require_same(parse(), self.business.invoices)

    def _write(self, interface: Interface) -> None:
        invoices = self._new_invoices(self.sizes.single_writes)
        with self.timed("write singly"):
            for invoice in invoices:
                interface.write([invoice])

        invoices = self._new_invoices(self.sizes.bulk_writes)
        with self.timed("write"):
            interface.write(invoices)

    def _import(self, interface: InterfaceWithFiles) -> None:
        file = self.ledger.dir / "invoices.csv"
        file.write_text(spreadsheet(self._new_invoices(self.sizes.bulk_writes)), encoding="utf-8")
        with self.timed("import"):
            interface.import_invoices(file)

    def _document(self, interface: InterfaceWithFiles) -> None:
        [invoice] = self._new_invoices(1)
        file = self.ledger.dir / "scan.pdf"
        file.write_bytes(self.business.random.randbytes(self.sizes.document_kib << 10))
        with self.timed("attach"):
            interface.attach(invoice, file)
        with self.timed("fetch"):
            content = interface.fetch(invoice)
        require(content == file.read_bytes(), "the fetched document differs")

    def _agree(self, interface: Interface) -> None:
        interface.prepare_buyer()
        invoices = self._new_invoices(self.sizes.agreed_records, LARGE_ORDER)
        with self.timed("agreement"):
            interface.agree(invoices)

    def _list_at(self, directory: str, *key: str) -> list[Invoice]:
        listing = self.ledger.consortium("list", "invoices/", "--dir", directory, *key)
        return invoices_of(listing.json())

    def _restore(self) -> None:
        ledger = self.ledger
        with self.timed("archive"):
            ledger.consortium("archive", "backup", "--dir", "ledger/alice").succeeded()

        (ledger.dir / "successor").mkdir(mode=0o700)
        shutil.copy(ledger.dir / "ledger/alice/identity.key", ledger.dir / "successor")
        source = ["--archive", "backup", "--genesis", "ledger/genesis.json"]
        with self.timed("restore"):
            ledger.consortium("restore", *source, "--dir", "successor").succeeded()
            member = ledger.start("successor", "start", "--dir", "successor")
            wait_until("the successor answers", lambda: self._answers("successor"))
        require_same(self._list_at("successor", "--as", "alice"), self.business.invoices)
        member.remove()

    def _answers(self, directory: str) -> bool:
        """Returns whether the member in `directory` gives a current answer."""
        read = self.ledger.consortium("get", f"orders/{LARGE_ORDER}", "--dir", directory)
        return read.status == 0

    def _bootstrap(self) -> None:
        ledger = self.ledger
        ledger.consortium("checkpoint", "now", "--dir", "ledger/alice").succeeded()
        height = height_at(ledger.urls[0])
        os.kill(ledger.pids[-1], signal.SIGKILL)
        wait_until("dave has ended", lambda: height_at(ledger.urls[-1]) < 0)
        shutil.rmtree(ledger.dir / "ledger/dave/data")

        with self.timed("bootstrap"):
            ledger.consortium("rejoin", "--dir", "ledger/dave", "--api", ledger.urls[0]).succeeded()
            ledger.start("dave", "start", "--dir", "ledger/dave")
            wait_until("dave has caught up", lambda: height_at(ledger.urls[-1]) >= height)
        found = eventually(self._list_at, "ledger/dave", "--key", SELLER)
        require_same(found, self.business.invoices)

    def _close(self) -> None:
        close = ["space", "close", "invoices/", "--archive", "backup"]
        with self.timed("closing"):
            report = self.ledger.as_company("alice", *close).json()
        require(report["phase"] == "closed", f"the closing has not ended: {report}")
