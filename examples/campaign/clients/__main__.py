"""Measures the verified puts and events of the Python and JavaScript clients, and `tail`.

Each load runs in a new process against four members. Besides the rate, the table shows the client's
processor time and its requests for each operation, which vary less on a busy machine.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from statistics import median
from typing import NamedTuple
from urllib.request import ProxyHandler, build_opener

HERE = Path(__file__).resolve().parent
CLIENTS = HERE.parents[2] / "clients"
VALUE_BYTES = 512
IN_FLIGHT = 256
TIMEOUT_SECONDS = 600
"""Clients that sign each put alone can need long for so many."""
LOADS = {
    "one": "Puts, one at a time",
    "concurrent": "Concurrent puts",
    "grouped": "Concurrent puts, with `grouping`",
    "events": "Events",
    "tail": "`tail -o csv`",
}
BASELINE_FORMAT = "3"
"""The newest ledger format that earlier releases can read."""


class Sample(NamedTuple):
    rate: float
    processor_us: float
    requests: float


class Ledger:
    """Runs loads against the members that `consortium dev` has started in `directory`."""

    def __init__(self, directory: Path, python: str, seconds: float) -> None:
        self._directory, self._python, self._seconds = directory, python, seconds
        members = json.loads((directory / "cluster.json").read_text())["members"]
        self._urls: list[str] = [member["api"] for member in members]

    def measure(self, clients: Path, language: str, load: str, events: range) -> Sample:
        settings = {
            "members": self._urls,
            "genesis": str(self._directory / "genesis.json"),
            "library": (clients / "javascript/index.js").as_uri(),
            "timeout_seconds": TIMEOUT_SECONDS,
            "load": load,
            "seconds": self._seconds,
            "in_flight": 1 if load == "one" else IN_FLIGHT,
            "value": "v" * VALUE_BYTES,
            "events": [events.start, events.stop],
        }
        python, node = [self._python, "-B", str(HERE / "load.py")], ["node", str(HERE / "load.mjs")]
        command = [*(python if language == "Python" else node), json.dumps(settings)]
        environment = os.environ | {"PYTHONPATH": str(clients / "python")}
        with subprocess.Popen(
            command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        ) as process:
            assert process.stdout
            # The load prints a line after its warm-up, and continues when its input ends.
            process.stdout.readline()
            before = self._requests()
            output, _ = process.communicate()
        if process.returncode:
            sys.exit(f"the load '{load}' of the {language} client in {clients} has failed")
        count, seconds, processor_seconds = json.loads(output)
        requests = self._requests() - before
        return Sample(count / seconds, 1e6 * processor_seconds / count, requests / count)

    def tail(self, program: str, events: range) -> Sample:
        command = [program, "--dir", str(self._directory), "tail", "--from", str(events.start)]
        environment = os.environ | {"CONSORTIUM_HOME": str(self._directory.with_name("home"))}
        requests, used, start = self._requests(), children_seconds(), time.monotonic()
        csv = subprocess.check_output([*command, "-o", "csv"], env=environment)
        seconds, used = time.monotonic() - start, children_seconds() - used
        count = csv.count(b"\n") - 1
        return Sample(count / seconds, 1e6 * used / count, (self._requests() - requests) / count)

    def event_count(self) -> int:
        return min(int(json.loads(fetch(f"{url}/v1/status"))["sequence"]) for url in self._urls)

    def _requests(self) -> float:
        lines = (line for url in self._urls for line in fetch(f"{url}/metrics").splitlines())
        counters = (it for it in lines if it.startswith("consortium_api_requests_total"))
        return sum(float(it.split()[-1]) for it in counters)


class Release(NamedTuple):
    """One side of a comparison. Its clients use members that run its program."""

    clients: Path
    program: str
    ledger: Ledger


def children_seconds() -> float:
    times = os.times()
    return times.children_user + times.children_system


def fetch(url: str) -> str:
    with build_opener(ProxyHandler({})).open(url, timeout=60) as response:
        return str(response.read().decode())


def print_row(title: str, client: str, versions: list[Callable[[], Sample]], rounds: int) -> None:
    """Measures the versions in turn, so that a change in the machine's speed affects them alike."""
    samples = zip(*([measure() for measure in versions] for _ in range(rounds)), strict=True)
    medians = [Sample(*map(median, zip(*it, strict=True))) for it in samples]
    cells = [f"{it.rate:,.0f} | {it.processor_us:,.0f} | {it.requests:.3f}" for it in medians]
    cells += [f"{medians[0].rate / it.rate:.1f}" for it in medians[1:]]
    print(f"| {title} | {client} | {' | '.join(cells)} |", flush=True)


def write_events(ledger: Ledger) -> range:
    """Fills the ledger for a while, and returns the events that all its readers then follow."""
    first = ledger.event_count()
    ledger.measure(CLIENTS, "Python", "concurrent", range(0))
    return range(first, ledger.event_count())


def report(releases: list[Release], options: argparse.Namespace) -> None:
    columns = ["Load", "Client", "Per second", "Processor time, µs", "Requests"]
    if len(releases) > 1:
        columns += [*(f"Baseline: {it.lower()}" for it in columns[2:]), "Ratio of rates"]
    print(f"| {' | '.join(columns)} |\n{'|---' * len(columns)}|")
    events = {it.ledger: range(0) for it in releases}
    for load in (it for it in LOADS if it in options.loads):
        if load in ("events", "tail"):
            events = {ledger: it or write_events(ledger) for ledger, it in events.items()}
        if load == "tail":
            versions = [partial(it.ledger.tail, it.program, events[it.ledger]) for it in releases]
            print_row(LOADS[load], "Command line", [*versions], options.rounds)
            continue
        for language in ("Python", "JavaScript"):
            versions = [
                partial(it.ledger.measure, it.clients, language, load, events[it.ledger])
                for it in releases
            ]
            print_row(LOADS[load], language, [*versions], options.rounds)


@contextmanager
def running(program: str, options: argparse.Namespace) -> Iterator[Ledger]:
    """Runs four members of `program` in a temporary directory."""
    with tempfile.TemporaryDirectory() as root:
        directory, log = Path(root, "ledger"), Path(root, "log")
        command = [program, "dev", "--members", "4", "--dir", str(directory)]
        if options.baseline and not options.baseline_program:
            command += ["--format", BASELINE_FORMAT]
        environment = os.environ | {"CONSORTIUM_HOME": f"{root}/home"}
        with (
            log.open("w") as errors,
            subprocess.Popen(
                command, env=environment, stdout=subprocess.PIPE, stderr=errors, text=True
            ) as dev,
        ):
            try:
                if "CONSORTIUM_READY=1\n" not in (dev.stdout or ()):
                    sys.exit(f"the members did not start:\n{log.read_text()}")
                yield Ledger(directory, options.python, options.seconds)
            finally:
                dev.terminate()


def main() -> None:
    parser = argparse.ArgumentParser("campaign clients", description=__doc__)
    parser.add_argument("--program", required=True, help="the consortium program")
    parser.add_argument("--python", default=sys.executable, help="has blake3 and cryptography")
    parser.add_argument("--baseline", type=Path, help="the directory clients/ of another release")
    parser.add_argument("--baseline-program", help="runs a second ledger for the baseline")
    parser.add_argument("--loads", nargs="+", choices=LOADS, default=[*LOADS])
    parser.add_argument("--seconds", type=float, default=5, help="the duration of each load")
    parser.add_argument("--rounds", type=int, default=3, help="each cell is their median")
    options = parser.parse_args()
    with ExitStack() as ledgers:
        ledger = ledgers.enter_context(running(options.program, options))
        releases = [Release(CLIENTS, options.program, ledger)]
        if options.baseline_program:
            ledger = ledgers.enter_context(running(options.baseline_program, options))
        if options.baseline or options.baseline_program:
            clients = (options.baseline or CLIENTS).resolve()
            releases.append(Release(clients, options.baseline_program or options.program, ledger))
        report(releases, options)


if __name__ == "__main__":
    main()
