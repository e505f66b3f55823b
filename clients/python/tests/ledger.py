"""Members that run. TEST_PROGRAM names the program."""

import json
import os
import subprocess
import tempfile
import unittest
from pathlib import Path
from typing import Any, ClassVar

from consortium import Client, Genesis, Key

PROGRAM = os.environ["TEST_PROGRAM"]
TIMEOUT = 60
"""Far above what an answer takes on a busy machine."""
IS_LONG = os.environ.get("TEST_LONG") == "1"
"""Whether this is `./test --long`, which adds variations and larger sizes."""
FEWEST_NAMES = "alice,bob,carol,dave" if IS_LONG else "alice"
"""The members for tests whose subject is not the committee: one, or four in `./test --long`."""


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
