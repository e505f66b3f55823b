"""What the shared table of behaviours leaves out: no key, and the manual's copy."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path
from typing import Any
from unittest.mock import patch

from consortium import Client
from consortium.entries import Entries, Entry, Reload

from .ledger import FEWEST_NAMES, PROGRAM, TIMEOUT, Ledger


class Following(Ledger):
    names = FEWEST_NAMES

    def test_a_client_without_a_key_gets_no_envelope(self) -> None:
        alice, key = self.member(0), b"_private/alice/deals/1"
        alice.create_space(key[:-1], ["alice"], readers=[])
        start, end = alice.put(key, "120").event, alice.delete(key).event + 1
        with Client(self.urls, self.genesis(), timeout=TIMEOUT) as client:
            changes = [(it.kind, it.key, it.value) for it in client.changes(start, end)]
        self.assertEqual(changes, [("unreadable", key, None), ("delete", key, None)])

    def test_the_copy_of_the_manual_follows_a_removal_over_several_blocks(self) -> None:
        page = Path(os.environ["TEST_PAGE"]).with_name("changes.md").read_text()
        example: dict[str, Any] = {}
        exec(page.split("```python\n")[1].split("```")[0], example)
        alice = self.enterContext(self.member(0))
        alice.create_space("big/", ["alice"])
        # One block cannot remove all of these, and the followed keys come after them.
        lines = "".join(f"put big/{number} {'x' * 120_000}\n" for number in range(100))
        command = [PROGRAM, "submit", "-", "--dir", "ledger", "--as", "alice"]
        env = {"CONSORTIUM_HOME": str(self.folder / "home")}
        subprocess.check_output(command, input=lines.encode(), cwd=self.folder, env=env)
        feed = alice.entries().follow("big/z", alice.put("big/z1", "1").event + 1)
        copy: dict[bytes, bytes] = {}

        def steps() -> Iterator[Entry | Reload]:
            alice.put("big/z2", "2")
            yield next(feed)
            self.verb("space", "remove", "big/", "--entries", "--vote", "--dir", "ledger")
            yield next(feed)
            self.assertEqual(copy, {b"big/z1": b"1", b"big/z2": b"2"})
            self.verb("quota", "finish", "--dir", "ledger")
            yield next(feed)

        with patch.object(Entries, "follow", return_value=nullcontext(steps())):
            example["keep_copy"](alice, "big/z", copy)
        self.assertEqual(copy, {})
