"""A ledger of four members, in which alice and bob each have a client key that reads for them."""

import json
import time
from collections.abc import Callable, Iterable
from pathlib import Path

from life.expect import DEADLINE_SECONDS, eventually, require
from life.machines import Arguments, Machine, Outcome, Service, Site

from .business import COMPANIES, Business

#: The names of alice's and bob's client keys.
SELLER, BUYER = "seller", "buyer"


def wait_until(what: str, is_done: Callable[[], object]) -> None:
    """Polls less often as time passes, so that the polls take little from what they wait for."""
    start = time.monotonic()
    while not is_done():
        waited = time.monotonic() - start
        require(waited < DEADLINE_SECONDS, f"timed out waiting until {what}")
        time.sleep(0.002 + waited / 30)


class Ledger(Machine):
    def __init__(self, site: Site, program: Path) -> None:
        super().__init__(site, "ledger", program)
        self.urls: list[str] = []
        self.pids: list[int] = []

        # The clients would load a debug build of their native modules if that is the newer one, so
        # they get a target directory that has only the program's build.
        target = self.dir / "target"
        target.mkdir()
        (target / "release").symlink_to(program.parent)
        self.variables["CARGO_TARGET_DIR"] = str(target)

    def found(self, business: Business) -> None:
        """Starts the members, and gives them the rulebook and the orders."""
        dev = self.start("dev", "dev", "--names", ",".join(COMPANIES), "--dir", "ledger")
        wait_until("the members are ready", lambda: "CONSORTIUM_READY=1" in dev.lines())
        members = json.loads((self.dir / "ledger/cluster.json").read_text())["members"]
        self.urls = [member["api"] for member in members]
        self.pids = [member["pid"] for member in members]

        rulebook = Path(__file__).with_name("rulebook.toml")
        for company in COMPANIES:
            eventually(self.as_company, company, "rulebook", "propose", rulebook)
        for company, key in (("alice", SELLER), ("bob", BUYER)):
            self.as_company(company, "client", "add", key)
            self.as_company(company, "client", "readers", "--add", key)

        orders = []
        for number, buyer in business.buyers.items():
            order = {"number": number, "seller": "alice", "buyer": buyer, "quantity": 10**9}
            orders.append({"put": {"key": f"orders/{number}", "value": json.dumps(order)}})
        self.submit(orders)

    def start(self, name: str, *arguments: str) -> Service:
        command: Arguments = [self.program, *arguments]
        service = Service(self, name, lambda: command)
        service.start()
        return service

    def stop(self) -> None:
        for service in reversed(self.services.values()):
            service.stop()

    def options(self, key: str) -> list[str]:
        """Returns the options with which a client key reaches all members."""
        return ["--api", ",".join(self.urls), "--genesis", "ledger/genesis.json", "--key", key]

    def as_company(self, company: str, *arguments: str | Path) -> Outcome:
        return self.consortium(*arguments, "--as", company, "--dir", "ledger").succeeded()

    def as_client(self, *arguments: str | Path, key: str = SELLER, stdin: str = "") -> Outcome:
        return self.run([self.program, *arguments, *self.options(key)], stdin=stdin).succeeded()

    def submit(self, operations: Iterable[object]) -> None:
        lines = "".join(json.dumps(operation) + "\n" for operation in operations)
        self.as_client("submit", "-", stdin=lines)
