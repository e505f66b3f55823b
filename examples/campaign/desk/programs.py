"""Runs the four members and a company's desk, and reads their counters."""

import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from clients.ledger import fetch

from . import business

TIMEOUT_SECONDS = 900
POLL_SECONDS = 0.02


def wait_until(what: str, is_done: Callable[[], bool]) -> None:
    """Polls less often as time passes, so that the polls take little from what they wait for."""
    start = time.monotonic()
    while not is_done():
        waited = time.monotonic() - start
        if waited > TIMEOUT_SECONDS:
            sys.exit(f"waited in vain until {what}")
        time.sleep(max(POLL_SECONDS, waited / 50))


def processor_seconds(pids: list[int]) -> float:
    # This is the clock that `clock_getcpuclockid` returns on Linux. Python lacks that function.
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


class Ledger:
    """Four members that `consortium dev` has started under `root`."""

    def __init__(self, program: str, root: Path) -> None:
        self.program = program
        self.root = root
        self.environment = os.environ | {"CONSORTIUM_HOME": str(root / "home")}
        self.urls: list[str] = []
        self.pids: list[int] = []

    def run(self, *arguments: str) -> str:
        command = [self.program, *arguments]
        done = subprocess.run(
            command, env=self.environment, capture_output=True, text=True, check=False
        )
        if done.returncode:
            sys.exit(f"{command} has failed:\n{done.stderr}")
        return done.stdout

    def run_as(self, company: str, *arguments: str) -> None:
        self.run(*arguments, "--as", company, "--dir", str(self.root / "ledger"))

    def found_business(self) -> None:
        members = json.loads((self.root / "ledger/cluster.json").read_text())["members"]
        self.urls = [member["api"] for member in members]
        self.pids = [member["pid"] for member in members]

        file = self.root / "rulebook.toml"
        file.write_text(business.rulebook())
        for company in business.COMPANIES:
            self.run_as(company, "rulebook", "propose", str(file))
        self.run_as("alice", "client", "add", "desk")
        self.run_as("alice", "client", "readers", "--add", "desk")

    def import_records(self, space: str, numbers: range) -> None:
        file = self.root / "rows.csv"
        with file.open("w") as rows:
            print(";".join(business.record(0)), file=rows)
            for number in numbers:
                print(";".join(business.record(number).values()), file=rows)
        self.run_as("alice", "import", str(file), "--prefix", f"{space}/")

    def requests(self) -> float:
        """Returns the number of HTTP requests that the members have answered."""
        lines = (line for url in self.urls for line in fetch(f"{url}/metrics").splitlines())
        counters = (line for line in lines if line.startswith("consortium_api_requests_total"))
        return sum(float(line.split()[-1]) for line in counters)


@contextmanager
def running_ledger(program: str) -> Iterator[Ledger]:
    with tempfile.TemporaryDirectory(prefix="desk-") as directory:
        ledger = Ledger(program, Path(directory))
        log = ledger.root / "ledger.log"
        command = [program, "dev", "--names", ",".join(business.COMPANIES)]
        command += ["--dir", str(ledger.root / "ledger")]
        with (
            log.open("w") as errors,
            subprocess.Popen(
                command, env=ledger.environment, stdout=subprocess.PIPE, stderr=errors, text=True
            ) as dev,
        ):
            try:
                if "CONSORTIUM_READY=1\n" not in (dev.stdout or ()):
                    sys.exit(f"the members did not start:\n{log.read_text()}")
                ledger.found_business()
                yield ledger
            finally:
                dev.terminate()


class Desk:
    """Alice's desk, with the token of a program that may write everything."""

    def __init__(self, ledger: Ledger, pid: int, address: str, token: str) -> None:
        self.ledger = ledger
        self.pid = pid
        self.address = address
        self.token = token

    def list(self, space: str, query: str, route: str = "records") -> dict[str, Any]:
        path = f"/v1/spaces/{space}/{route}?{query}"
        with closing(HTTPConnection(self.address, timeout=TIMEOUT_SECONDS)) as connection:
            connection.request("GET", path, headers={"Authorization": f"Bearer {self.token}"})
            response = connection.getresponse()
            body = response.read()
        if response.status != 200:
            sys.exit(f"{path} has failed: {body!r}")
        return dict(json.loads(body))

    def has(self, space: str, number: int) -> bool:
        return bool(self.list(space, f"filter=_key:eq:{business.key(number)}")["records"])

    def is_complete(self) -> bool:
        spaces = (business.PUBLIC, business.PRIVATE)
        lists = (self.list(space, "limit=0", "partial-records") for space in spaces)
        return not any(partial["gaps"] for partial in lists)


@contextmanager
def running_desk(ledger: Ledger, urls: list[str]) -> Iterator[Desk]:
    """Starts the desk with these addresses of the members, and waits until it has all records."""
    directory = ledger.root / "desk"
    directory.mkdir(exist_ok=True)
    (directory / "desk.toml").write_text('listen = "127.0.0.1:0"\n')
    address = directory / "address"
    address.unlink(missing_ok=True)
    token = ledger.root / "token"

    command = [ledger.program, "desk", "start", "--key", "desk", "--desk-dir", str(directory)]
    command += ["--api", ",".join(urls), "--genesis", str(ledger.root / "ledger/genesis.json")]
    with (
        (ledger.root / "desk.log").open("w") as log,
        subprocess.Popen(command, env=ledger.environment, stdout=log, stderr=log) as process,
    ):
        try:
            wait_until("the desk listens", lambda: address.exists() and bool(address.read_text()))
            if not token.exists():
                options = ["--write", "*", "--desk-dir", str(directory)]
                token.write_text(ledger.run("desk", "token", "add", "erp", *options).strip())

            host = address.read_text().strip().removeprefix("http://")
            desk = Desk(ledger, process.pid, host, token.read_text())
            wait_until("the desk has all records", desk.is_complete)
            yield desk
        finally:
            process.terminate()
