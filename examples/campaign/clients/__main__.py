"""Measures the verified puts and events of the Python and JavaScript clients.

Each load runs in a new process against four members. Besides the rate, the table shows the client's
processor time and its requests for each operation, which vary less on a busy machine.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path
from statistics import median
from typing import NamedTuple
from urllib.request import ProxyHandler, build_opener

HERE = Path(__file__).resolve().parent
VALUE_BYTES = 512
IN_FLIGHT = 256
TIMEOUT_SECONDS = 600
"""Clients that sign each put alone can need long for so many."""
LOADS = {"one": "Puts, one at a time", "concurrent": "Concurrent puts", "events": "Events"}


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
            "in_flight": IN_FLIGHT if load == "concurrent" else 1,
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

    def event_count(self) -> int:
        return min(int(json.loads(fetch(f"{url}/v1/status"))["sequence"]) for url in self._urls)

    def _requests(self) -> float:
        lines = (line for url in self._urls for line in fetch(f"{url}/metrics").splitlines())
        counters = (it for it in lines if it.startswith("consortium_api_requests_total"))
        return sum(float(it.split()[-1]) for it in counters)


def fetch(url: str) -> str:
    with build_opener(ProxyHandler({})).open(url, timeout=60) as response:
        return str(response.read().decode())


def report(ledger: Ledger, versions: list[Path], rounds: int) -> None:
    columns = ["Load", "Client", "Per second", "Processor time, µs", "Requests"]
    if len(versions) > 1:
        columns += [*(f"Baseline: {it.lower()}" for it in columns[2:]), "Ratio of rates"]
    print(f"| {' | '.join(columns)} |\n{'|---' * len(columns)}|")
    events = range(0)
    for load, title in LOADS.items():
        for language in ("Python", "JavaScript"):
            samples: dict[Path, list[Sample]] = {it: [] for it in versions}
            for clients in versions * rounds:
                first = ledger.event_count()
                samples[clients].append(ledger.measure(clients, language, load, events))
                if load == "concurrent":
                    # All readers follow the same events, those of the largest load.
                    events = max(events, range(first, ledger.event_count()), key=len)
            medians = [Sample(*map(median, zip(*it, strict=True))) for it in samples.values()]
            cells = [
                f"{it.rate:,.0f} | {it.processor_us:,.0f} | {it.requests:.3f}" for it in medians
            ]
            cells += [f"{medians[0].rate / it.rate:.1f}" for it in medians[1:]]
            print(f"| {title} | {language} | {' | '.join(cells)} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser("campaign clients", description=__doc__)
    parser.add_argument("--program", required=True, help="the consortium program")
    parser.add_argument("--python", default=sys.executable, help="has blake3 and cryptography")
    parser.add_argument("--baseline", type=Path, help="the directory clients/ of another release")
    parser.add_argument("--seconds", type=float, default=5, help="the duration of each load")
    parser.add_argument("--rounds", type=int, default=3, help="each cell is their median")
    options = parser.parse_args()
    versions = [it.resolve() for it in (HERE.parents[2] / "clients", options.baseline) if it]
    with tempfile.TemporaryDirectory() as root:
        directory, log = Path(root, "ledger"), Path(root, "log")
        command = [options.program, "dev", "--members", "4", "--dir", str(directory)]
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
                report(Ledger(directory, options.python, options.seconds), versions, options.rounds)
            finally:
                dev.terminate()


if __name__ == "__main__":
    main()
