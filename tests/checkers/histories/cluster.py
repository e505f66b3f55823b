"""The members of a test ledger, each in its own process, and the faults that can hit them."""

import json
import signal
import subprocess
import time
import tomllib
from collections.abc import Callable, Iterable
from contextlib import closing
from http.client import HTTPConnection, HTTPException
from itertools import permutations
from pathlib import Path

from network import LOOPBACK, Front, Json, Link

DEADLINE_SECONDS = 180
"""Far above what any step takes on a busy machine."""
POLL_SECONDS = 0.1
ASSEMBLE_BLOCKS = 16
"""A quarter of the default, because the clients make only a few blocks per second."""
SETTINGS = {
    # Datagrams would bypass the links.
    "CONSORTIUM_DATAGRAMS": "false",
    # A busy machine should not pass for a faulty leader.
    "CONSORTIUM_PROGRESS_TIMEOUT_LEAST_MS": "1000",
    "CONSORTIUM_LOG_FILE_MIB": "8",
}


def until(what: str, is_reached: Callable[[], object]) -> None:
    deadline = time.monotonic() + DEADLINE_SECONDS
    while not is_reached():
        if time.monotonic() > deadline:
            raise TimeoutError(f"gave up waiting until {what}")
        time.sleep(POLL_SECONDS)


class Member:
    def __init__(self, program: Path, directory: Path) -> None:
        self._program = program
        self._process: subprocess.Popen[bytes] | None = None
        self.directory = directory
        self.name = directory.name
        settings = tomllib.loads((directory / "member.toml").read_text())
        self.peer_port = int(settings["listen_p2p"].rpartition(":")[2])
        self.api_port = int(settings["listen_api"].rpartition(":")[2])
        self.url = f"http://{LOOPBACK}:{self.api_port}"

    def start(self) -> None:
        command: list[str | Path] = [self._program, "start", "--dir", self.directory]
        with self.directory.with_suffix(".log").open("a") as log:
            self._process = subprocess.Popen(command, env=SETTINGS, stdout=log, stderr=log)

    def kill(self) -> None:
        if self._process:
            self._process.kill()
            self._process.wait()
            self._process = None

    def pause(self) -> None:
        assert self._process
        self._process.send_signal(signal.SIGSTOP)

    def resume(self) -> None:
        assert self._process
        self._process.send_signal(signal.SIGCONT)

    def status(self) -> Json:
        """Returns the member's status, and waits for a member that is still starting."""
        status: Json = {}

        def responds() -> bool:
            assert self._process
            assert self._process.poll() is None, f"{self.name} has exited"
            try:
                with closing(HTTPConnection(LOOPBACK, self.api_port, DEADLINE_SECONDS)) as api:
                    api.request("GET", "/v1/status")
                    status.update(json.load(api.getresponse()))
                    return "height" in status and "views" in status
            except (OSError, HTTPException):
                return False

        until(f"{self.name} responds", responds)
        return status


class Cluster:
    """The founders reach each other only through links, and the first one has a front."""

    def __init__(self, program: Path, directory: Path, size: int) -> None:
        self.program = program
        self.home = directory / "home"
        self.genesis = directory / "genesis.json"
        self._directory = directory
        self._environment = {"CONSORTIUM_HOME": str(self.home)}
        self.administer("dev", "--no-start", "--members", str(size), "--dir", directory)

        self.founders = [Member(program, directory / f"member-{index}") for index in range(size)]
        self.members = list(self.founders)
        self._shorten_wait_for_keys()
        self.faults = (size - 1) // 3
        self.quorum = (size + self.faults + 2) // 2

        self._links: dict[tuple[Member, Member], Link] = {}
        for caller, callee in permutations(self.founders, 2):
            link = self._links[caller, callee] = Link(callee.peer_port)
            # The file ends with the table `peers`, which overrides the addresses of other members.
            with (caller.directory / "member.toml").open("a") as settings:
                settings.write(f'{callee.name} = "{LOOPBACK}:{link.port}"\n')

        self.liar = self.founders[0]
        self.front = Front(self.liar.api_port, self.liar.directory / "identity.key")
        self.liar.url = self.front.url

    def _shorten_wait_for_keys(self) -> None:
        genesis = json.loads(self.genesis.read_text())
        genesis["parameters"]["views"]["assemble_blocks"] = ASSEMBLE_BLOCKS
        for directory in [self._directory, *(member.directory for member in self.founders)]:
            (directory / "genesis.json").write_text(json.dumps(genesis))

    def run(self, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
        """Runs the command line with JSON output."""
        command = [self.program, "--output", "json", *arguments]
        return subprocess.run(command, env=self._environment, capture_output=True, text=True)

    def administer(self, *arguments: str | Path) -> Json:
        """Runs a command that must succeed."""
        done = self.run("--timeout", str(DEADLINE_SECONDS), *arguments)
        assert done.returncode == 0, f"{arguments} failed: {done.stderr}"
        return dict(json.loads(done.stdout))

    def cut_off(self, side: Iterable[Member]) -> None:
        """Cuts the links between `side` and the other members, and restores all other links."""
        side = set(side)
        for (caller, callee), link in self._links.items():
            link.set_cut((caller in side) != (callee in side))

    def heal(self) -> None:
        self.cut_off([])

    def admit(self) -> Member:
        """Adds a member, whose connections cannot be cut, and starts it."""
        directory = self._directory / "newcomer"
        ledger: list[str | Path] = ["--genesis", self.genesis, "--api", self.liar.url]
        ballot = self.administer("member", "join", "--dir", directory, *ledger)["ballot"]
        for voter in self.founders[self.faults :]:
            self.administer("ballot", "approve", ballot, "--dir", voter.directory)

        # Like the founders, the newcomer serves plain HTTP without a credential.
        settings = directory / "member.toml"
        settings.write_text(settings.read_text().replace("api_ledger_keys = true", ""))

        newcomer = Member(self.program, directory)
        self.members.append(newcomer)
        newcomer.start()
        return newcomer

    def stop(self) -> None:
        for member in self.members:
            member.kill()
