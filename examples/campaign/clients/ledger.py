"""Runs four members, and the processes of the clients that are measured against them."""

import argparse
import json
import os
import secrets
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from functools import partial
from pathlib import Path
from typing import Literal, NamedTuple
from urllib.request import ProxyHandler, build_opener

HERE = Path(__file__).resolve().parent
CLIENTS = HERE.parents[2] / "clients"
VALUE_BYTES = 512
IN_FLIGHT = 256
TIMEOUT_SECONDS = 600
"""Clients that sign each put alone can need long for so many."""
READ_KEY = "load/read"
KEYS = {"put": "load/written", "get": READ_KEY, "absent": "load/absent"}
COMMAND_LINE = "Command line"
BASELINE_FORMAT = "6"
"""The newest ledger format that the previous release can read."""


class Sample(NamedTuple):
    rate: float
    processor_us: float
    requests: float


class Reads(NamedTuple):
    """The conditions under which a client reads. By default, the ledger is idle."""

    title: str
    clients: tuple[str, ...] = ("Python", "JavaScript", COMMAND_LINE)
    addresses: int = 4
    has_writer: bool = False
    has_paused_member: bool = False


Call = Literal["put", "get", "absent"]
Timings = list[float]
"""The seconds that each call took."""


class Work(NamedTuple):
    """What the members have done, together."""

    requests: float
    blocks: int
    processor_seconds: float


class ReadSample(NamedTuple):
    latencies: list[float]
    work: Work


class Ledger:
    """Runs loads against the members that `consortium dev` has started in `directory`."""

    def __init__(self, directory: Path, python: str, seconds: float) -> None:
        self.directory, self._python, self._seconds = directory, python, seconds
        self.members = json.loads((directory / "cluster.json").read_text())["members"]
        self.urls: list[str] = [member["api"] for member in self.members]
        self._pids: list[int] = [member["pid"] for member in self.members]
        self.environment = os.environ | {"CONSORTIUM_HOME": str(directory.with_name("home"))}

    def _start(
        self, clients: Path, language: str, script: str, **options: object
    ) -> subprocess.Popen[str]:
        """Starts a script, which prints a line after its warm-up and continues when input ends."""
        settings = {
            "members": self.urls,
            "genesis": str(self.directory / "genesis.json"),
            "library": (clients / "javascript/index.js").as_uri(),
            "timeout_seconds": TIMEOUT_SECONDS,
            "seconds": self._seconds,
            "value": "v" * VALUE_BYTES,
            **options,
        }
        python = [self._python, "-B", str(HERE / f"{script}.py")]
        node = ["node", str(HERE / f"{script}.mjs")]
        command = [*(python if language == "Python" else node), json.dumps(settings)]
        environment = os.environ | {"PYTHONPATH": str(clients / "python")}
        process = subprocess.Popen(
            command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        assert process.stdout
        process.stdout.readline()
        return process

    def measure(self, clients: Path, language: str, load: str, events: range) -> Sample:
        in_flight = 1 if load == "one" else IN_FLIGHT
        bounds = [events.start, events.stop]
        with self._start(
            clients, language, "load", load=load, in_flight=in_flight, events=bounds
        ) as process:
            before = self._requests()
            output, _ = process.communicate()
        if process.returncode:
            sys.exit(f"the load '{load}' of the {language} client in {clients} has failed")
        count, seconds, processor_seconds = json.loads(output)
        requests = self._requests() - before
        return Sample(count / seconds, 1e6 * processor_seconds / count, requests / count)

    def tail(self, program: str, events: range) -> Sample:
        command = [program, "--dir", str(self.directory), "tail", "--from", str(events.start)]
        requests, used, start = self._requests(), children_seconds(), time.monotonic()
        csv = subprocess.check_output([*command, "-o", "csv"], env=self.environment)
        seconds, used = time.monotonic() - start, children_seconds() - used
        count = csv.count(b"\n") - 1
        return Sample(count / seconds, 1e6 * used / count, (self._requests() - requests) / count)

    def write_key(self, program: str) -> None:
        command = [program, "--dir", str(self.directory), "submit", "put", READ_KEY]
        command.append("v" * VALUE_BYTES)
        subprocess.check_output(command, env=self.environment)

    def read(self, release: "Release", client: str, reads: Reads) -> ReadSample:
        """Reads one key for a while. The warm-up counts neither as latency nor as work."""
        urls = self.urls[: reads.addresses]
        with ExitStack() as stack:
            run = stack.enter_context(self.repeating(release, client, "get", urls))
            if reads.has_writer:
                stack.enter_context(self._writing(release.clients))

            # Reading the metrics is work too. The second reading shows how many requests it adds.
            height = max(self.statuses("height"))
            first = self._requests()
            requests = self._requests()
            used = self._processor_seconds()
            with self._pausing() if reads.has_paused_member else nullcontext():
                latencies = run()
                used = self._processor_seconds() - used
            requests = self._requests() - requests - (requests - first)
            blocks = max(self.statuses("height")) - height
        return ReadSample(latencies, Work(requests, blocks, used))

    @contextmanager
    def repeating(
        self, release: "Release", client: str, call: Call, urls: list[str]
    ) -> Iterator[Callable[[], Timings]]:
        """Warms a client up, and yields a function that lets it repeat `call` for a while."""
        if client == COMMAND_LINE:
            self._command(release.program, call, urls)
            yield partial(self._repeat_command, release.program, call, urls)
            return
        with self._start(
            release.clients, client, "repeat", members=urls, call=call, key=KEYS[call]
        ) as process:
            yield partial(await_timings, process)

    def only_at(self, urls: list[str]) -> list[str]:
        """Returns the options that make a command use exactly these addresses."""
        return ["--api", ",".join(urls), "--genesis", str(self.directory / "genesis.json")]

    def _command(self, program: str, call: Call, urls: list[str]) -> None:
        """Runs the command line once, and exits if its result is wrong."""
        value = "v" * VALUE_BYTES
        command = [program, "-o", "json", *self.only_at(urls)]
        if call == "put":
            # The signer's key can decide which member gets the write, so no one key is typical.
            command += ["submit", "--key", f"key-{secrets.token_hex(4)}", "put", KEYS[call], value]
        else:
            command += ["get", KEYS[call]]
        outcome = subprocess.run(
            command, env=self.environment, capture_output=True, text=True, check=False
        )

        found = json.loads(outcome.stdout or "{}")
        if call == "absent":
            is_right = bool(found) and found.get("value") is None
        else:
            is_right = outcome.returncode == 0 and (call == "put" or found.get("value") == value)
        if not is_right:
            sys.exit(f"the call '{call}' of {program} has a wrong result:\n{outcome.stderr}")

    def _repeat_command(self, program: str, call: Call, urls: list[str]) -> Timings:
        latencies: list[float] = []
        deadline = time.monotonic() + self._seconds
        while (start := time.monotonic()) < deadline:
            self._command(program, call, urls)
            latencies.append(time.monotonic() - start)
        return latencies

    @contextmanager
    def _writing(self, clients: Path) -> Iterator[None]:
        """Puts one value after another, so that a block is nearly always being made."""
        with self._start(clients, "Python", "load", load="one", seconds=TIMEOUT_SECONDS) as writer:
            assert writer.stdin
            writer.stdin.close()
            try:
                yield
                if writer.poll() is not None:
                    sys.exit(f"the writer with the Python client in {clients} has ended early")
            finally:
                writer.terminate()

    @contextmanager
    def _pausing(self) -> Iterator[None]:
        """Pauses the first member that the clients list, which leaves its connections open."""
        os.kill(self._pids[0], signal.SIGSTOP)
        try:
            yield
        finally:
            os.kill(self._pids[0], signal.SIGCONT)

    def event_count(self) -> int:
        return min(self.statuses("sequence"))

    def statuses(self, field: str) -> list[int]:
        return [int(json.loads(fetch(f"{url}/v1/status"))[field]) for url in self.urls]

    def _processor_seconds(self) -> float:
        """Asks the kernel, because the metric counts in steps of 10 ms, which is many reads."""
        # This is the clock that `clock_getcpuclockid` returns on Linux. Python lacks that function.
        return sum(time.clock_gettime(~pid << 3 | 2) for pid in self._pids)

    def _requests(self) -> float:
        lines = (line for url in self.urls for line in fetch(f"{url}/metrics").splitlines())
        counters = (it for it in lines if it.startswith("consortium_api_requests_total"))
        return sum(float(it.split()[-1]) for it in counters)


class Release(NamedTuple):
    """One side of a comparison. Its clients use members that run its program."""

    clients: Path
    program: str
    ledger: Ledger


def await_timings(process: subprocess.Popen[str]) -> Timings:
    output, _ = process.communicate()
    if process.returncode:
        sys.exit(f"the calls have failed: {process.args!r}")
    latencies: Timings = json.loads(output)
    return latencies


def children_seconds() -> float:
    times = os.times()
    return times.children_user + times.children_system


def fetch(url: str) -> str:
    with build_opener(ProxyHandler({})).open(url, timeout=60) as response:
        return str(response.read().decode())


@contextmanager
def running(program: str, options: argparse.Namespace) -> Iterator[Ledger]:
    """Runs four members of `program` in a temporary directory."""
    with tempfile.TemporaryDirectory() as root, running_in(Path(root), program, options) as ledger:
        yield ledger


@contextmanager
def running_in(root: Path, program: str, options: argparse.Namespace) -> Iterator[Ledger]:
    """Runs the members in `root`, and creates them first if there are none."""
    directory, log = root / "ledger", root / "log"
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
