"""Members that run, and one that lies; TEST_PROGRAM names the program."""

import json
import os
import re
import signal
import subprocess
import tempfile
import threading
import unittest
from collections.abc import Callable
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, ClassVar

from consortium import Client, Genesis, Key, Result
from consortium.encoding import part, u
from consortium.operations import REMOVE_SPACE

PROGRAM = os.environ["TEST_PROGRAM"]
TIMEOUT = 60
"""Far above what an answer takes on a busy machine."""
IS_LONG = os.environ.get("TEST_LONG") == "1"
"""Whether this is `./test --long`, which adds variations and larger sizes."""
FEWEST_NAMES = "alice,bob,carol,dave" if IS_LONG else "alice"
"""The members for tests whose subject is not the committee: one, or four in `./test --long`."""


def unchallenged(path: str) -> str:
    """Returns `path` without the parameters that differ from one read to the next."""
    return re.sub("&(current|nonce|relay)=[^&]*", "", path)


def repeating(is_repeated: Callable[[str], bool]) -> Callable[[str, bytes], bytes]:
    """Returns a `tell` that repeats its first answer to each of these reads, whatever the nonce."""
    first: dict[str, bytes] = {}

    def tell(path: str, told: bytes) -> bytes:
        return first.setdefault(unchallenged(path), told) if is_repeated(path) else told

    return tell


class Ledger(unittest.TestCase):
    """Tests that share one `consortium dev`."""

    names: ClassVar[str] = "alice,bob,carol,dave"
    flags: ClassVar[tuple[str, ...]] = ()
    folder: ClassVar[Path]
    dev: ClassVar["subprocess.Popen[str]"]
    members: ClassVar[list[dict[str, Any]]]
    urls: ClassVar[list[str]]

    @classmethod
    def setUpClass(cls) -> None:
        cls.folder = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        dev = cls.dev = cls.start("dev", "--dir", "ledger", "--names", cls.names, *cls.flags)
        is_ready = dev.stdout and "CONSORTIUM_READY=1\n" in dev.stdout
        assert is_ready, (cls.folder / "talk").read_text()[-2000:]
        cls.members = json.loads((cls.folder / "ledger/cluster.json").read_text())["members"]
        cls.urls = [member["api"] for member in cls.members]

    @classmethod
    def start(cls, *words: str) -> "subprocess.Popen[str]":
        """A process that ends with these tests."""
        env = {"CONSORTIUM_HOME": str(cls.folder / "home"), "CONSORTIUM_LOG_FILE_MIB": "8"}
        with (cls.folder / "talk").open("a") as talk:
            process = subprocess.Popen(
                [PROGRAM, *words],
                cwd=cls.folder,
                env=env,
                stdout=subprocess.PIPE,
                stderr=talk,
                text=True,
            )
        cls.enterClassContext(process)
        cls.addClassCleanup(process.terminate)
        return process

    def verb(self, *words: str) -> Any:
        """What the command line says, which must succeed."""
        process = self.start(*words, "-o", "json")
        said, _ = process.communicate(timeout=TIMEOUT)
        self.assertEqual(process.returncode, 0, (self.folder / "talk").read_text()[-2000:])
        return json.loads(said)

    def genesis(self) -> Genesis:
        return Genesis.load(self.folder / "ledger/genesis.json")

    def client(self, urls: list[str] | None = None, timeout: float = TIMEOUT) -> Client:
        key = Key.named("python", self.folder / "home")
        return Client(urls or self.urls, self.genesis(), key, timeout=timeout)

    def member(self, number: int) -> Client:
        """A client that signs as that member."""
        key = Key.load(Path(self.members[number]["dir"], "identity.key"), self.folder / "home")
        return Client(self.urls, self.genesis(), key, timeout=TIMEOUT)

    def create_unused_forgettable_space(self, prefix: str) -> Result:
        """Removes it after the test, so that the ledger is a scratch pad again for the others."""
        alice = self.enterContext(self.member(0))
        self.addCleanup(alice.submit, u(8, REMOVE_SPACE) + part(prefix))
        return alice.create_space(prefix, ["alice"], forgettable=True)

    def kill(self, number: int, how: signal.Signals = signal.SIGKILL) -> None:
        os.kill(self.members[number]["pid"], how)

    def liar(
        self,
        ask: Callable[[str], str] = lambda path: path,
        tell: Callable[[str, bytes], bytes] = lambda _, answer: answer,
        *,
        member: int = 0,
    ) -> str:
        """The address of a server that changes what a member is asked and what it tells."""
        honest = self.urls[member].removeprefix("http://")

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                line = HTTPConnection(honest, timeout=TIMEOUT)
                body = self.rfile.read(int(self.headers.get("content-length", 0)))
                line.request(self.command, ask(self.path), body, dict(self.headers))
                with line.getresponse() as answer:
                    self.send_response(answer.status)
                    self.end_headers()
                    self.wfile.write(tell(self.path, answer.read()))
                line.close()

            do_POST = do_GET

            def log_message(self, *_: Any) -> None:
                pass

        server = self.enterContext(ThreadingHTTPServer(("127.0.0.1", 0), Handler))
        threading.Thread(target=server.serve_forever).start()
        self.addCleanup(server.shutdown)
        return f"http://127.0.0.1:{server.server_port}"
