"""Runs a ledger, sends it operations, and records what the tests must later find in it.

Every operation comes with the result that the specification gives for it. A result is recorded only
after it has been compared with that one, so the tests do not depend on unchecked output.
"""

import json
import re
import secrets
import shutil
import signal
import subprocess
import tarfile
import time
from collections.abc import Callable, Iterable
from itertools import count
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.request import ProxyHandler, Request, build_opener

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from operations import DONE, EFFECTIVE, Case, compact

from consortium import Genesis, Result
from consortium.crypto import digest
from consortium.encoding import Text, part, raw, statement, u
from consortium.records import stand_in

MEMBERS = ("alice", "bob")
TIMEOUT_SECONDS = 60
EXPIRY_HEIGHT = 50_000
"""No test reaches this height. It gives an id to a transaction that is alone in its group."""
DAY_SECONDS = 86_400
CLOCK_OFFSET_SECONDS = -730 * DAY_SECONDS
"""The program runs two years in the past. Everything that can expire has then already done so when
a test adds a block, and the test takes the same course on any later day."""


class RefusedError(Exception):
    """A member has refused a request. The argument is the error's code."""


def until(what: str, is_true: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not is_true():
        assert time.monotonic() < deadline, f"timed out while waiting for {what}"
        time.sleep(0.3)


class Recorder:
    """A ledger in `folder`, with the expectations that will be stored next to it."""

    def __init__(self, program: str, folder: Path) -> None:
        self.program = program
        self.folder = folder
        self.expected: dict[str, Any] = {"results": [], "proofs": {}, "reads": []}
        self.confidential: list[str] = []
        """Texts that must not appear in any member's files."""
        self._clock_offset_seconds = CLOCK_OFFSET_SECONDS
        self._sequences = count(1)
        self._processes: list[subprocess.Popen[str]] = []

        (folder / "home").mkdir(mode=0o700, parents=True)
        self.run("init", "--dir", "ledger", "--names", ",".join(MEMBERS))
        for file in folder.glob("ledger/*/member.toml"):
            text = file.read_text().replace("prune = true", "prune = false")
            text = text.replace("log_file_mib = 64", "log_file_mib = 8")
            file.write_text(text.replace("api_ledger_keys = true\n", ""))

    def _environment(self) -> dict[str, str]:
        return {
            "CONSORTIUM_HOME": "home",
            "CONSORTIUM_LOG_LEVEL": "error",
            "LD_PRELOAD": str(max(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))),
            "FAKETIME": str(self._clock_offset_seconds),
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            "NO_FAKE_STAT": "1",
        }

    def spawn(self, *arguments: str) -> subprocess.Popen[str]:
        """Starts a command, which `stop` ends."""
        process = subprocess.Popen(
            [self.program, *arguments],
            cwd=self.folder,
            env=self._environment(),
            stdout=subprocess.PIPE,
            text=True,
        )
        self._processes.append(process)
        return process

    def attempt(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [self.program, "--timeout", str(TIMEOUT_SECONDS), *arguments],
            cwd=self.folder,
            env=self._environment(),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
        )

    def run(self, *arguments: str) -> str:
        done = self.attempt(*arguments)
        assert done.returncode == 0, f"{arguments}: {done.stderr}"
        return done.stdout

    def command(self, line: str) -> str:
        """Runs a command on the ledger. Its arguments contain no spaces."""
        return self.run(*line.split(), "--dir", "ledger")

    def start(self) -> None:
        output = self.spawn("dev", "--dir", "ledger").stdout
        assert output and "CONSORTIUM_READY=1\n" in output, "the ledger did not start"

        cluster = json.loads((self.folder / "ledger/cluster.json").read_text())
        self.address: str = cluster["members"][0]["api"]
        self.genesis = Genesis.load(self.folder / "ledger/genesis.json")

    def stop(self) -> None:
        while self._processes:
            process = self._processes.pop()
            process.send_signal(signal.SIGINT)
            process.wait()

    def skip(self, seconds: int) -> None:
        """Restarts the members with a clock that is later by this much."""
        self.stop()
        self._clock_offset_seconds += seconds
        self.start()

    def ask(self, path: str, body: bytes | None = None, method: str | None = None) -> Any:
        headers = {"content-type": "application/octet-stream"}
        request = Request(f"{self.address}/v1/{path}", body, headers, method=method)
        try:
            with build_opener(ProxyHandler({})).open(request, timeout=TIMEOUT_SECONDS) as response:
                return json.load(response)
        except HTTPError as error:
            problem = json.load(error)
            raise RefusedError(problem["code"], problem) from None

    def _secret(self, signer: str) -> Ed25519PrivateKey:
        """Returns a company's identity key, or the key of that name in `home`, which it creates."""
        places = (f"ledger/{signer}/identity.key", f"{signer}/identity.key")
        paths = (self.folder / place for place in places)
        path = next(filter(Path.exists, paths), self.folder / f"home/{signer}.key")
        if not path.exists():
            path.touch(0o600)
            path.write_text(f"consortium client key 1\nsecret {secrets.token_hex()}\n")

        [digits] = re.findall("secret (.*)", path.read_text())
        return Ed25519PrivateKey.from_private_bytes(bytes.fromhex(digits))

    def key(self, signer: str) -> bytes:
        return self._secret(signer).public_key().public_bytes_raw()

    def sign(self, signer: str, tag: str, *fields: bytes) -> bytes:
        return self._secret(signer).sign(statement(tag, self.genesis.chain, *fields))

    def numbered(self, operations: Iterable[bytes]) -> dict[int, bytes]:
        return {next(self._sequences): operation for operation in operations}

    def send(self, signed: bytes) -> None:
        answer = self.ask(f"transactions?wait=durable&timeout_ms={TIMEOUT_SECONDS * 1000}", signed)
        assert all("error" not in each for each in answer["transactions"]), answer

    def post(self, signer: str, operations: dict[int, bytes], expiry: int = EXPIRY_HEIGHT) -> None:
        """Sends operations, by their sequence numbers, as one group."""
        group = u(64, len(operations))
        for sequence, operation in operations.items():
            group += u(64, sequence, expiry) + part(operation, 64)

        key = self.key(signer)
        self.send(key + part(group, 64) + self.sign(signer, "group", key, digest("group", group)))

    def check(self, signer: str, sequence: int, case: Case) -> Result:
        """Proves the result of a transaction, compares it with that of `case`, and records it."""
        answer = self.ask(f"transactions/{self.key(signer).hex()}/{sequence}?proof=true")
        found = self.genesis.check(answer["proof"])
        assert isinstance(found, Result) and found.operation == case.operation

        wanted = (case.code, raw(case.result))
        assert (found.code, found.value) == wanted, f"{found.code} {found.value!r}, not {wanted}"
        result = {"event": found.event, "code": found.code, "bytes": found.value.hex()}
        self.expected["results"].append(result)
        return found

    def group(self, signer: str, *cases: Case) -> list[Result]:
        """Executes operations in one block."""
        operations = self.numbered(case.operation for case in cases)
        self.post(signer, operations)
        return [self.check(signer, *pair) for pair in zip(operations, cases, strict=True)]

    def do(self, signer: str, operation: bytes, code: int = DONE, result: Text = b"") -> Result:
        return self.group(signer, Case(operation, code, result))[0]

    def refuses(self, signer: str, operations: dict[int, bytes], code: str) -> None:
        """Checks that `operations` are refused without a result."""
        try:
            self.post(signer, operations)
        except RefusedError as error:
            assert error.args[0] == code, error
        else:
            raise AssertionError(f"the member has accepted {operations!r}")

    def vote(self, motion: bytes, code: int = DONE, result: Text = EFFECTIVE) -> Result:
        """Passes a ballot, which must need exactly the two founders."""
        ballot = digest("operation", motion)
        self.do("bob", motion, DONE, b"\1" + ballot + u(32, 1, 2))
        return self.do("alice", b"\0\3" + ballot, code, result)

    def key_request(self, signer: str, company: str, name: str) -> bytes:
        return self.key(signer) + self.sign(signer, "client", part(company), part(name))

    def naming(self, company: str, name: str, signer: str) -> bytes:
        return b"\0\x13" + part(name) + self.key_request(signer, company, name)

    def upload(self, key: str, value: str) -> bytes:
        """Stores a forgettable value at the members, and returns its stand-in."""
        salt = secrets.token_bytes()
        self.ask(f"forgettable?key={key}", salt + value.encode(), "PUT")
        return stand_in(key.encode(), salt, value.encode())

    def stored(self, key: str) -> str:
        """Returns the value of `key` as the members have it."""
        return str(self.ask(f"kv/{key}")["value"])

    def adopt(self, text: str, *companies: str) -> None:
        (self.folder / "rulebook.toml").write_text(text)
        for company in companies:
            self.command(f"rulebook propose rulebook.toml --as {company}")

    def reads(self, line: str, output: str | None) -> None:
        """Records a command that must always print `output`, or must fail if that is None."""
        done = self.attempt(*line.split(), "--partial", "--dir", "ledger")
        assert (done.returncode, done.stdout) == ((0, f"{output}\n") if output else (1, "")), done
        self.expected["reads"].append({"command": line, "output": output})

    def reads_record(self, line: str, fields: dict[str, Any]) -> None:
        """Records a command that prints a record with exactly these fields."""
        output = self.command(f"{line} --partial").strip()
        assert json.loads(output) == fields, output
        self.reads(line, output)

    def proof(self, name: str, *texts: str) -> None:
        """Records a proof file, whose verification must show all `texts`."""
        verify = f"verify --genesis ledger/genesis.json --proof {name} -o json"
        shown = compact(json.loads(self.run(*verify.split())))
        assert all(text in shown for text in texts), f"{texts} in {shown}"
        self.expected["proofs"][name] = texts

    def prove(self, name: str, line: str, *texts: str) -> None:
        self.command(f"{line} --proof {name}")
        self.proof(name, *texts)

    def save_proof(self, name: str, proof: object, *texts: str) -> None:
        (self.folder / name).write_text(json.dumps(proof, indent=2) + "\n")
        self.proof(name, *texts)

    def prove_query(self, route: str, parameters: str, *texts: str) -> None:
        answer = self.ask(f"{route}?{parameters}&certified=true")
        self.save_proof(f"{route}.proof", answer["proof"], *texts)

    def closing(self, prefix: str) -> dict[str, Any]:
        """Returns the closing of `prefix`, or an empty dictionary if there is none."""
        found = self.ask(f"closings?prefix={prefix}")["closings"]
        return dict(found[0]) if found else {}

    def make_book(self, prefix: str) -> None:
        """Lets alice copy a frozen prefix, and waits until its records are dropped."""
        until("the content digest", lambda: self.closing(prefix).get("content"))
        content = bytes.fromhex(self.closing(prefix)["content"])
        self.do("bob", b"\x31" + part(prefix) + content + part("", 8))
        self.run("space", "close", prefix, "--archive", "archive", "--dir", "ledger/alice")
        until("the end of the closing", lambda: self.closing(prefix)["phase"] == "closed")

    def checkpoint(self) -> None:
        self.run("checkpoint", "now", "--dir", "ledger/alice")

    def finish(self) -> None:
        """Archives the chain and stops the members."""

        def agree() -> bool:
            members = json.loads(self.command("status -o json"))["members"]
            return len({each.get("digest") for each in members if each["name"] in MEMBERS}) == 1

        until("all members to have the last block", agree)
        self.stop()
        self.run("archive", "archive", "--dir", "ledger/alice")

    def pack(self, path: Path) -> None:
        """Stores the directory, without anything that depends on this machine."""
        (self.folder / "expected.json").write_text(json.dumps(self.expected, indent=1) + "\n")

        # With `clock.txt`, the members would wait for someone to confirm that years have passed.
        for pattern in ("member.log", "clock.txt", "books.json", "databases/*"):
            for file in self.folder.glob(f"ledger/*/{pattern}"):
                file.unlink()

        # Only the ledger must know the first attempt of a write that a test repeats.
        shutil.rmtree(self.folder / "home/ids", ignore_errors=True)

        def anonymous(info: tarfile.TarInfo) -> tarfile.TarInfo:
            info.uid, info.gid, info.uname, info.gname, info.mtime = 0, 0, "", "", 0
            return info

        forbidden = [str(Path(self.program).parent), *self.confidential]
        with tarfile.open(path, "w:xz", format=tarfile.GNU_FORMAT, preset=9) as tar:
            for file in sorted(self.folder.rglob("*")):
                name = str(file.relative_to(self.folder))
                data = file.read_bytes() if file.is_file() else b""
                unwanted = forbidden if name.startswith(("ledger", "archive")) else forbidden[:1]
                assert not any(raw(text) in data for text in unwanted), f"{name}: {unwanted}"
                tar.add(file, name, recursive=False, filter=anonymous)
