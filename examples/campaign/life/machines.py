"""Simulated machines, each with a directory, services and a clock that can be set."""

import contextlib
import ctypes
import json
import os
import random
import shlex
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .expect import DEADLINE_SECONDS, Violation, require

Arguments = Sequence[str | Path]
Process = subprocess.Popen[str]

#: These differ from the default ports, which other tests bind on all interfaces.
RESERVATION_PORT, MEMBER_PORT, API_PORT = 7299, 7300, 7400
FAKETIME = "faketime/libfaketimeMT.so.1"
PR_SET_PDEATHSIG = 1
INHERITED = {k: v for k, v in os.environ.items() if not k.startswith(("CONSORTIUM_", "PG"))}
LIBC = ctypes.CDLL(None)


class Site:
    """The directory, the loopback addresses, the date and the processes of one life."""

    def __init__(self, root: Path, seed: int) -> None:
        self.root = root
        #: For choices whose number depends on timing, and which must not affect later steps.
        self.random = random.Random(f"site {seed}")
        self.days_ahead = 0
        self._clock: dict[str, str] = {}
        self._processes: list[Process] = []
        self._transcript = (root / "transcript").open("w", buffering=1)
        self._reservation = socket.socket()
        self._network = self._reserve_network()
        self._hosts = 1

    def _reserve_network(self) -> int:
        """Claims 127.N.0.0/16 by binding a port in it, so that lives can run in parallel."""
        for network in range(100, 250):
            with contextlib.suppress(OSError):
                self._reservation.bind((f"127.{network}.0.1", RESERVATION_PORT))
                return network
        raise OSError("no loopback network is free")

    def new_host(self) -> str:
        self._hosts += 1
        return f"127.{self._network}.{self._hosts // 250}.{self._hosts % 250 + 1}"

    def now(self) -> float:
        return time.time() + self.days_ahead * 86400

    def note(self, text: str) -> None:
        print(time.strftime("%T"), text.rstrip(), file=self._transcript)

    def spawn(self, command: Arguments, variables: dict[str, str], **options: Any) -> Process:
        """Starts a process on the site's date."""
        if options["stdout"] != subprocess.PIPE:
            # A server must end even if the campaign is killed. Commands end by themselves.
            options["preexec_fn"] = lambda: LIBC.prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
        process = subprocess.Popen(
            command,
            env=INHERITED | {"NO_PROXY": "*", "TZ": "UTC"} | self._clock | variables,
            text=True,
            **options,
        )
        self._processes.append(process)
        return process

    def advance(self, days: int) -> None:
        """Changes the date of the processes that start from now on. Files keep their dates."""
        self.days_ahead += days
        for path in self.root.glob("machines/*/member/**/*"):
            modified = path.stat().st_mtime - days * 86400
            os.utime(path, (modified, modified))
        faketime = [*Path("/usr").glob(f"lib/*/{FAKETIME}"), *Path("/usr").glob(f"lib*/{FAKETIME}")]
        if not faketime:
            raise OSError("this step needs libfaketime")
        source, library = Path(__file__).with_name("file_times.c"), self.root / "file_times.so"
        if not library.exists():
            subprocess.run(
                ["cc", "-shared", "-fPIC", "-o", library, source], check=True, umask=0o22
            )
        self._clock = {
            "LD_PRELOAD": f"{library} {faketime[0]}",
            "FAKETIME": f"{self.days_ahead:+}d",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            # Timed waits would otherwise end at once, so Python's threads would spin for its lock.
            "FAKETIME_FORCE_MONOTONIC_FIX": "0",
        }

    def reap(self, process: Process) -> None:
        """Kills the process if it still runs, and removes the files that libfaketime left."""
        process.kill()
        process.wait()
        self._processes.remove(process)
        for name in ("faketime_shm", "sem.faketime_sem"):
            Path(f"/dev/shm/{name}_{process.pid}").unlink(missing_ok=True)

    def close(self) -> None:
        while self._processes:
            self.reap(self._processes[-1])


@dataclass
class Outcome:
    command: str
    status: int
    output: str
    messages: str
    seconds: float = 0

    def __str__(self) -> str:
        return f"`{self.command}` exited with {self.status}:\n{self.messages}{self.output[:1500]}"

    def succeeded(self) -> "Outcome":
        require(self.status == 0, str(self))
        return self

    def json(self) -> Any:
        return json.loads(self.succeeded().output)

    def listing(self) -> Any:
        """Returns a listing that may lack values, because the model says which it should have.

        The option `--partial` would also do that, but the previous release lacks it.
        """
        if self.status == 1 and '"name":"incomplete"' in self.messages:
            return json.loads(self.output)
        return self.json()

    def failed_with(self, *reasons: str) -> None:
        is_expected = self.status == 1 and any(it in self.messages for it in reasons)
        require(is_expected, f"expected a rejection with one of {reasons}, but {self}")


class Machine:
    def __init__(self, site: Site, name: str, program: Path) -> None:
        self.site, self.name, self.program = site, name, program
        self.dir = site.root / "machines" / name
        self.home = self.dir / "home"
        self.member_dir = self.dir / "member"
        self.home.mkdir(parents=True, mode=0o700)
        self.services: dict[str, Service] = {}
        self.variables = {
            "CONSORTIUM_HOME": str(self.home),
            "CONSORTIUM_PROGRESS": "none",
            # Listings are compared with the model, which knows what each key cannot read.
            "CONSORTIUM_LIST_PARTIAL": "true",
            "CONSORTIUM_HISTORY_PARTIAL": "true",
            "CONSORTIUM_TIMEOUT": str(DEADLINE_SECONDS),
        }

    def run(
        self,
        command: Arguments,
        variables: dict[str, str] | None = None,
        stdin: str = "",
        kill_after_seconds: float = 2 * DEADLINE_SECONDS,
    ) -> Outcome:
        shown = shlex.join(map(str, command)).replace(str(self.program), "consortium")
        self.site.note(f"{self.name}$ {shown}\n{stdin[:500]}")
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        variables = self.variables | (variables or {})
        started = time.monotonic()
        process = self.site.spawn(command, variables, cwd=self.dir, **pipes)
        try:
            output, messages = process.communicate(stdin, kill_after_seconds)
        except subprocess.TimeoutExpired:
            process.kill()
            output, messages = process.communicate()
        self.site.reap(process)
        self.site.note(f"  exit {process.returncode} {' '.join(output[:600].split())}\n{messages}")
        seconds = time.monotonic() - started
        return Outcome(f"{self.name}$ {shown}", process.returncode, output, messages, seconds)

    def consortium(self, *arguments: str | Path, stdin: str = "") -> Outcome:
        return self.run([self.program, *arguments, "-o", "json"], stdin=stdin)

    def matching(self, *patterns: str) -> list["Service"]:
        return [it for it in self.services.values() if any(map(Path(it.name).match, patterns))]

    def start_services(self) -> None:
        for service in self.services.values():
            service.start()

    @contextlib.contextmanager
    def stopped(self, *patterns: str) -> Iterator[None]:
        for service in self.matching(*patterns):
            service.stop()
        yield
        self.start_services()


class Service:
    """A long-running command. Nothing restarts it, so that an unexpected exit is noticed."""

    def __init__(self, machine: Machine, name: str, command: Callable[[], Arguments]) -> None:
        self.machine, self.name, self.command = machine, name, command
        self.output = machine.dir / f"{name}.out"
        self.log = machine.dir / f"{name}.log"
        self.process: Process | None = None
        machine.services[name] = self

    def start(self, *more: str) -> None:
        if self.process:
            return
        machine, command = self.machine, [*self.command(), *more]
        machine.site.note(f"{machine.name}$ {shlex.join(map(str, command))} &")
        with self.output.open("w") as output, self.log.open("a") as log:
            files = {"stdin": subprocess.PIPE, "stdout": output, "stderr": log}
            self.process = machine.site.spawn(command, machine.variables, cwd=machine.dir, **files)

    def stop(self) -> None:
        if self.process:
            self.process.terminate()
            try:
                self.process.wait(DEADLINE_SECONDS)
            except subprocess.TimeoutExpired:
                raise Violation(f"{self.name} on {self.machine.name} ignores SIGTERM") from None
        self.kill()

    def kill(self) -> None:
        if self.process:
            self.machine.site.note(f"{self.machine.name}: {self.name} ends")
            self.machine.site.reap(self.process)
        self.process = None

    def remove(self) -> None:
        self.stop()
        del self.machine.services[self.name]

    def lines(self) -> list[str]:
        """Returns the complete lines that the command has printed since its last start."""
        self.require_alive()
        return self.output.read_text().split("\n")[:-1]

    def require_alive(self) -> None:
        """Raises an error that `eventually` does not retry if the process has ended by itself."""
        if self.process and self.process.poll() is not None:
            raise ChildProcessError(
                f"{self.name} on {self.machine.name} exited with {self.process.returncode}:\n"
                + self.log.read_text()[-1500:]
            )
