"""What the shared table of behaviours leaves out about entries."""

import asyncio
import io
import os
import uuid
from contextlib import redirect_stdout
from pathlib import Path
from typing import Any

from consortium import AsyncClient, Forgotten, Incomplete, Refused, Written
from consortium.entries import Entry

from .ledger import FEWEST_NAMES, TIMEOUT, Ledger


class Entries(Ledger):
    names = FEWEST_NAMES

    def setUp(self) -> None:
        self.alice = self.enterContext(self.member(0))
        self.entries = self.alice.entries()

    def test_a_value_for_the_prefix_of_shared_tables_is_not_sent(self) -> None:
        key = "_tables/alice/t/1"
        for write in (
            lambda: self.entries.write(key, "1"),
            lambda: self.entries.set(key, {"a": 1}),
            lambda: self.alice.cas(key, None, "1"),
        ):
            self.assertRaisesRegex(Refused, "nothing was sent", write)

    def spaces(self, name: str) -> list[str]:
        """Creates a plain, a forgettable and a confidential space, and one that is both."""
        kinds: dict[str, dict[str, Any]] = {
            f"{name}/plain/": {},
            f"{name}/people/": {"forgettable": True},
            f"_private/alice/{name}/deals/": {"readers": []},
            f"_private/alice/{name}/both/": {"readers": [], "forgettable": True, "hide_keys": True},
        }
        for prefix, settings in kinds.items():
            self.alice.create_space(prefix, ["alice"], **settings)
        return list(kinds)

    def test_the_program_of_the_manual_handles_every_kind_of_space(self) -> None:
        page = Path(os.environ["TEST_PAGE"]).with_name("entries.md").read_text()
        example: dict[str, Any] = {}
        exec(page.split("```python\n")[1].split("```")[0], example)

        for prefix, followed in zip(self.spaces("manual"), ["value", "withheld"] * 2, strict=True):
            with redirect_stdout(io.StringIO()) as printed:
                (self.folder / "hire.proof").write_text(example["hire"](self.alice, prefix))
            self.assertEqual(printed.getvalue(), f"Ada\n1 value ('alice',)\n{followed}\n")
            files = ["--genesis", "ledger/genesis.json", "--proof", "hire.proof"]
            self.assertTrue(self.verb("verify", *files)["ok"])

    def test_an_id_must_be_a_string(self) -> None:
        wrong: list[Any] = [7, 0, uuid.UUID(int=7)]
        for id in wrong:
            with self.assertRaises((TypeError, ValueError)):
                self.entries.write("a", "1", id=id)

    def test_the_asynchronous_client_has_the_same_calls(self) -> None:
        async def run(prefix: str) -> None:
            chain = self.genesis().chain.hex()
            async with AsyncClient(self.urls, chain, self.alice.key, timeout=TIMEOUT) as client:
                entries, key = client.entries(), prefix + "1"
                start = (await entries.list(prefix)).position
                first = await entries.write_json(key, [1])
                await entries.write(key, "2")

                self.assertEqual((await entries.at(first.height or 0).read(key)).json(), [1])
                history = [entry.text() async for entry in entries.history(key)]
                self.assertEqual(history, ["2", "[1]"])
                async with entries.follow(prefix, start, reveal=True) as follower:
                    change = await anext(follower)
                self.assertEqual(isinstance(change, Entry) and change.json(), [1])

        for prefix in self.spaces("async"):
            asyncio.run(run(prefix))

    def test_a_put_that_fails_does_not_fail_its_neighbours(self) -> None:
        alice = self.member(0)
        alice.create_space("mixed/n", ["alice"])
        alice.create_space("mixed/once", ["alice"], mode="once")
        alice.create_space("mixed/people", ["alice"], forgettable=True)
        alice.create_space("_private/alice/mixed/", ["alice"], readers=[])
        alice.put("mixed/once", "first")
        cases = [
            ("mixed/n1", "1", "done"),
            ("mixed/once", "second", "fixed"),
            ("mixed/n" + "k" * 2000, "1", "invalid"),
            ("mixed/n3", "v" * 200_000, "invalid"),
            ("mixed/people1", "Ann", "done"),
            ("mixed/People1", "Ann", "undeclared"),
            ("_private/alice/mixed/1", "Ann", "done"),
            ("mixed/n2", "1", "done"),
        ]
        with self.assertRaises(Incomplete) as caught:
            alice.put_many({key: value for key, value, _ in cases})
        for outcome, (_, _, expected) in zip(caught.exception.results, cases, strict=True):
            if isinstance(outcome, Written):
                self.assertNotIn(b"Ann".hex(), outcome.proof["group"]["bytes"])
            self.assertEqual(getattr(outcome, "code", "done"), expected, outcome)
        self.assertEqual([alice.get(f"mixed/n{n}").value for n in "12"], [b"1", b"1"])
        self.assertEqual(alice.get("_private/alice/mixed/1").value, b"Ann")
        self.assertRaisesRegex(ValueError, "twice", alice.put_many, [("a", "1"), (b"a", "2")])
        self.assertEqual(alice.put_many({}), [])

    def test_a_forgettable_value_is_read_until_it_is_forgotten(self) -> None:
        reader = self.client(self.urls[::-1]).entries()
        self.alice.create_space("staff/", ["alice"], forgettable=True)
        first = self.alice.put("staff/1", b"\xff\0Ada")
        self.alice.put("staff/1", "Grace")
        self.assertNotIn(b"Ada".hex(), first.proof["group"]["bytes"])
        self.assertEqual(reader.read("staff/1").value(), b"Grace")
        self.assertEqual(reader.at(first.height or 0).read("staff/1").value(), b"\xff\0Ada")
        [listed] = self.alice.list("staff/")
        self.assertRegex(listed.value or b"", b"^forgettable:")
        self.alice.forget("staff/1")
        self.assertRaises(Forgotten, reader.read("staff/1").value)
        self.assertIsNone(reader.read("staff/2").value())

    def test_a_closed_key_that_nobody_serves_is_forgotten_unchecked(self) -> None:
        alice = self.enterContext(self.member(0))
        alice.create_space("people/", ["alice"], forgettable=True)
        entries = alice.entries()
        for key in "people/a", "people/y1/1", "people/y2/1", "people/z":
            entries.write(key, "Ada")
        for prefix in "people/y1/", "people/y2/":
            close = ["space", "close", prefix, "--archive", "books"]
            process = self.start(*close, "--as", "alice", "--dir", "ledger")
            process.communicate(timeout=TIMEOUT)
            self.assertEqual(process.returncode, 0)
        for archives in self.folder.glob("ledger/*/books.json"):
            archives.unlink()

        listed = [(entry.key, entry.content) for entry in entries.list("people/")]
        closed = [(b"people/y1/", "closed"), (b"people/y2/", "closed")]
        self.assertEqual(listed, [(b"people/a", "value"), *closed, (b"people/z", "value")])
        self.assertTrue(entries.forget("people/y1/1").is_key_unchecked)
        self.assertFalse(entries.forget("people/z").is_key_unchecked)
