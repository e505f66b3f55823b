"""What the shared table of behaviours leaves out about entries."""

import asyncio
import io
import os
import threading
import uuid
from contextlib import redirect_stdout
from pathlib import Path
from typing import Any
from unittest.mock import patch

from consortium import (
    AsyncClient,
    Client,
    Error,
    Forgotten,
    Incomplete,
    NoValue,
    Refused,
    Result,
    Unreachable,
    erasable,
    first_attempt,
)
from consortium.entries import Entry
from consortium.member import Member
from consortium.members import Members
from consortium.pins import Pins

from .ledger import FEWEST_NAMES, TIMEOUT, Ledger
from .test_groups import shown_by
from .test_terms import watching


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
            self.assertRaisesRegex(Refused, "reserved for shared tables", write)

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
            with self.assertRaisesRegex(TypeError, "id must be a string"):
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

    def test_an_undelivered_value_is_unreadable_until_its_write_is_repeated(self) -> None:
        _, people, _, both = self.spaces("lost")
        changes = {people + "1": "Ada", both + "1": "flu"}
        lost = patch.object(Client, "_deliver", side_effect=Unreachable("interrupted"))
        with lost, self.assertRaisesRegex(Unreachable, "interrupted"):
            self.entries.transact(changes, id="lost")

        with patch.object(erasable, "WAIT_SECONDS", 0):
            for prefix in people, both:
                [entry] = self.entries.list(prefix)
                self.assertRaisesRegex(NoValue, "unreadable: .* not delivered", entry.value)

        self.entries.transact(changes, id="lost")
        for key, value in changes.items():
            self.assertEqual([entry.text() for entry in self.entries.history(key)], [value])
        with self.assertRaisesRegex(Refused, "conflict"):
            self.entries.transact(changes | {people + "1": "Bob"}, id="lost")

    def test_a_later_undelivered_value_does_not_deny_a_retried_set(self) -> None:
        _, people, _, _ = self.spaces("denied")
        key = people + "1"
        self.entries.write_json(key, {"name": "Ada"})
        self.entries.set(key, {"name": "Grace"}, id="denied")
        lost = patch.object(Client, "_deliver", side_effect=Unreachable("interrupted"))
        with lost, self.assertRaisesRegex(Unreachable, "interrupted"):
            self.entries.write_json(key, {"name": "Edith"})

        # The members remember the id for longer than they keep the block of its first attempt.
        pruned = patch.object(first_attempt, "find", return_value=None)
        with pruned, patch.object(erasable, "WAIT_SECONDS", 0):
            with self.assertRaisesRegex(Refused, "id_in_use"):
                self.entries.set(key, {"name": "Grace"}, id="denied")
            with self.assertRaisesRegex(NoValue, "not been delivered|not delivered"):
                self.entries.set(key, {"name": "Grace"}, id="unused")

    def test_one_member_cannot_call_a_value_forgotten(self) -> None:
        _, people, _, both = self.spaces("claimed")
        keys = [people + "1", both + "1"]
        for key in keys:
            self.entries.write(key, "Ann", id=key)

        # The client lists only two members of a committee that tolerates one fault.
        urls = [self.liar(), self.liar()]
        codes = dict(zip(urls, ["forgotten", "not_found"], strict=True))
        entries = self.enterContext(Client(urls, self.genesis(), self.alice.key)).entries()
        honest = Member.ask

        def ask(member: Member, path: str, *rest: Any, **named: Any) -> Any:
            if "&digest=" in path:
                raise Refused(404, codes[member.url], "the value is not here")
            return honest(member, path, *rest, **named)

        self.enterContext(patch.object(Member, "ask", ask))
        self.enterContext(patch.object(Members, "faults", return_value=1))
        self.enterContext(patch.object(erasable, "WAIT_SECONDS", 0))
        self.assertEqual([entries.read(key).content for key in keys], ["unreadable"] * 2)
        self.assertRaises(erasable.NotHeld, entries.write, keys[1], "Ann", id=keys[1])

        codes[urls[1]] = "forgotten"
        self.assertEqual([entries.read(key).content for key in keys], ["forgotten"] * 2)

    def test_the_entries_of_a_removed_space_are_found_without_sending_a_name(self) -> None:
        prefix = "_private/alice/removed/deep/"
        self.alice.create_space(prefix, ["alice"], readers=[], hide_keys=True)
        self.entries.write(prefix + "zeppelin/1", "120")
        self.verb("space", "remove", prefix, "--vote", "--dir", "ledger")

        client = self.enterContext(self.member(0))
        with watching() as seen:
            self.assertEqual(client.get(prefix + "zeppelin/1").value, b"120")
            mistyped = client.entries().read("_private/alice/removed/dep/zeppelin/1")
        self.assertEqual((mistyped.content, mistyped.version), ("absent", 0))
        self.assertFalse([path for path, _ in seen if b"zeppelin".hex() in path])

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
            ("mixed/n3", "v" * 200_000, "too_large"),
            ("mixed/people1", "Ann", "nothing was sent"),
            ("mixed/People1", "Ann", "undeclared"),
            ("_private/alice/mixed/1", "Ann", "done"),
            ("mixed/n2", "1", "done"),
        ]
        with self.assertRaises(Incomplete) as caught:
            alice.put_many({key: value for key, value, _ in cases})
        for outcome, (_, _, expected) in zip(caught.exception.results, cases, strict=True):
            if isinstance(outcome, Result):
                self.assertNotIn(b"Ann", b"".join(shown_by(outcome)))
            self.assertIn(expected, getattr(outcome, "code_name", str(outcome)))
        self.assertEqual([alice.get(f"mixed/n{n}").value for n in "12"], [b"1", b"1"])
        self.assertEqual(alice.get("_private/alice/mixed/1").value, b"Ann")
        self.assertRaisesRegex(ValueError, "twice", alice.put_many, [("a", "1"), (b"a", "2")])
        self.assertEqual(alice.put_many({}), [])

    def test_a_forgettable_value_is_read_until_it_is_forgotten(self) -> None:
        alice, reader = self.member(0), self.client(self.urls[::-1])
        alice.create_space("staff/", ["alice"], forgettable=True)
        alice.create_space("open/", ["alice"])
        self.assertRaisesRegex(Error, "nothing was sent", alice.put, "staff/1", "x")
        both = {"open/1": "x", "staff/1": "x"}
        self.assertRaisesRegex(Error, "nothing was sent", self.member(0).transact, both)
        self.assertRaisesRegex(Error, "no forgettable space", alice.put_forgettable, "open/1", "x")
        first = alice.put_forgettable("staff/1", b"\xff\0Ada")
        alice.put_forgettable("staff/1", "Grace")
        self.assertNotIn(b"Ada", first.operation)
        self.assertEqual(reader.get_forgettable("staff/1"), b"Grace")
        self.assertEqual(reader.get_forgettable("staff/1", first.height), b"\xff\0Ada")
        fooled = self.client([self.liar(tell=lambda _, told: told.replace(b"Grace", b"Edith"))])
        self.assertRaisesRegex(Error, "another value", fooled.get_forgettable, "staff/1")
        alice.forget("staff/1")
        self.assertRaises(Forgotten, alice.get_forgettable, "staff/1")
        self.assertIsNone(reader.get_forgettable("staff/2"))

    def test_events_show_conditions_and_changes_of_rules(self) -> None:
        alice = self.member(0)
        first = alice.create_space("ev/", ["everybody", "alice"], forgettable=True)
        alice.put_forgettable("ev/1", "x")
        alice.forget("ev/1")
        alice.change_space("ev/", remove_writers=["everybody"])
        last = alice.transact(
            {b"ev/\xff": None}, if_value={"ev/a": None}, if_version={"ev/b": 0, "ev/c": 0}
        )
        names = [name for it in alice.events(first.event, last.event + 1) for name in it.operation]
        self.assertEqual(names, ["create_space", "transact", "forget", "change_space", "transact"])

    def test_only_one_writer_changes_the_pins_at_a_time(self) -> None:
        folder = self.folder / "pins"
        folder.mkdir()

        def count() -> None:
            pins = Pins(folder)
            for _ in range(5):
                with pins.locked():
                    pins.write("count", (pins.read("count", int) or 0) + 1)

        threads = [threading.Thread(target=count) for _ in range(4)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        self.assertEqual(Pins(folder).read("count", int), 20)

    def test_a_closed_key_that_nobody_serves_is_forgotten_unchecked(self) -> None:
        alice = self.enterContext(self.member(0))
        alice.create_space("people/", ["alice"], forgettable=True)
        entries = alice.entries()
        for key in "people/a", "people/y1/1", "people/y2/1", "people/z":
            entries.write(key, "Ada")
        for prefix in "people/y1", "people/y2":
            close = ["space", "close", prefix, "--archive", "books"]
            process = self.start(*close, "--as", "alice", "--dir", "ledger")
            process.communicate(timeout=TIMEOUT)
            self.assertEqual(process.returncode, 0)

        listed = [(entry.key, entry.content) for entry in entries.list("people/")]
        closed = [(b"people/y1", "closed"), (b"people/y2", "closed")]
        self.assertEqual(listed, [(b"people/a", "value"), *closed, (b"people/z", "value")])
        self.assertTrue(entries.forget("people/y1/1").is_key_unchecked)
        self.assertFalse(entries.forget("people/z").is_key_unchecked)
