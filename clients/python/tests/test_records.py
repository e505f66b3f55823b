"""Writes and reads of a healthy ledger."""

import json
import pickle
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from typing import Any

from consortium import Client, Error, InvalidArgument, Key, Refused, Rejected, Space

from .ledger import Ledger

ODD = [bytes(range(256)), b"\0", b"\xff\xfe", "zürich &?#%+/..\n".encode(), b"k" * 1024]


class Records(Ledger):
    def rejected(self, write: Callable[[], object]) -> Rejected:
        with self.assertRaises(Rejected) as caught:
            write()
        return caught.exception

    def test_a_key_is_put_swapped_and_deleted(self) -> None:
        ledger = self.client()
        self.assertIsNone(ledger.get("one").value)
        ledger.cas("one", None, "1")
        self.assertEqual(self.rejected(lambda: ledger.cas("one", "2", "3")).code, "mismatch")
        ledger.cas("one", "1", "")
        self.assertEqual(ledger.get("one").value, b"")
        ledger.delete("one")
        self.assertEqual(self.rejected(lambda: ledger.delete("one")).code, "absent")
        self.assertEqual([it.value for it in ledger.history("one")], [None, b"", b"1"])

    def test_keys_and_values_are_any_bytes(self) -> None:
        ledger = self.client()
        for key in ODD:
            result = ledger.put(key, key[::-1])
            self.assertEqual(ledger.get(key).value, key[::-1])
            self.assertEqual([it.height for it in ledger.history(key)], [result.height])
            self.assertIn(key, [it.key for it in ledger.list(key)])
            events = ledger.events(result.event, result.event + 1, prefix=key)
            self.assertEqual([it.height for it in events], [result.height])

    def test_what_members_never_take_is_refused_at_once(self) -> None:
        ledger = self.client()
        calls: list[Callable[[], object]] = [
            lambda: ledger.put("", "x"),
            lambda: ledger.put("k" * 1025, "x"),
            lambda: ledger.list(at=1 << 40),
            lambda: next(ledger.events(signer="a" * 200)),
            lambda: next(ledger.events(signer="")),
        ]
        for call in calls:
            self.assertRaises((Refused, InvalidArgument), call)
        self.assertRaises(ValueError, ledger.list, at=datetime(2026, 1, 1))
        self.assertRaises(InvalidArgument, Client(self.urls, self.genesis()).put, "a", "b")

    def test_a_transaction_makes_all_changes_or_none(self) -> None:
        ledger = self.client()
        ledger.transact({"t/a": "1", "t/b": "2"}, if_value={"t/a": None})
        changes = {"t/a": None, "t/c": "3"}
        unmet = self.rejected(lambda: ledger.transact(changes, if_version={"t/b": 2}))
        self.assertEqual((unmet.code, ledger.get("t/c").value), ("unmet", None))
        ledger.transact(changes, if_value={"t/a": "1"}, if_version={"t/b": 1})
        held = {it.key: it.value for it in ledger.list("t/")}
        self.assertEqual(held, {b"t/b": b"2", b"t/c": b"3"})

    def test_a_listed_key_writes_where_others_may_not(self) -> None:
        key, alice, bob = Key.named("erp", self.folder / "home"), self.member(0), self.member(1)
        erp = Client(self.urls, self.genesis(), key)
        consent = key.consent(erp.genesis.chain, "alice", "erp")
        self.verb("client", "add", "erp", consent, "--dir", self.members[0]["dir"])
        alice.create_space("inv/", ["carol", "alice/erp"], mode="grow")
        before = datetime.now(UTC)
        written = erp.put("inv/1", "a")
        denied = self.rejected(lambda: bob.put("inv/2", "b"))
        self.assertRegex(str(denied), "^denied: .*inv/.*alice")
        self.assertEqual(self.rejected(lambda: erp.put("inv/1", "b")).code, "fixed")
        space = Space(b"inv/", "alice", ("alice/erp", "carol"), "grow", 0, 0, False)
        self.assertEqual([*alice.spaces("inv"), *alice.spaces("inv/1")], [space, space])
        [entry] = bob.history("inv/1")
        self.assertEqual((entry.signer, entry.client), ("alice/erp", key.public))
        self.assertTrue(entry.time and before < entry.time < datetime.now(UTC))
        [event] = bob.events(0, written.event + 1, signer="alice/erp")
        self.assertEqual((event.time, event.signer), (entry.time, entry.signer))

    def test_the_past_is_read_by_height_and_by_time(self) -> None:
        ledger = self.client()
        results = [ledger.put("past/a", str(number)) for number in range(12)]
        ledger.put("past/b", "x")
        kept = list(ledger.history("past/a"))
        self.assertEqual([it.version for it in kept], list(range(12, 2, -1)))
        for entry in kept:
            self.assertEqual(list(ledger.list("past/", entry.height)), [entry])
            self.assertEqual(list(ledger.list("past/", entry.time)), [entry])
        self.assertEqual([it.state for it in ledger.list("past/", results[0].height)], ["not_kept"])

    def test_pages_show_one_state_and_events_go_on_from_it(self) -> None:
        ledger, keys = self.client(), [b"page/%03d" % number for number in range(300)]
        ledger.transact(dict.fromkeys(keys, "x" * 100))
        listing = ledger.list("page/")
        later = ledger.transact({keys[200]: None, keys[299]: "y", "page/250a": "z"})
        self.assertEqual([(it.key, it.value) for it in listing], [(it, b"x" * 100) for it in keys])
        self.assertLess(len(listing.first.items), len(keys))
        self.assertEqual([it.key for it in listing], keys)
        with ledger.events(listing.event, prefix="page/") as events:
            self.assertEqual(next(events).sequence, later.event)
        nothing = ledger.events(0, later.event + 1, prefix="nothing")
        self.assertEqual((list(nothing), nothing.position), ([], later.event + 1))

    def test_an_id_executes_once_for_threads_and_for_the_command_line(self) -> None:
        ledger = self.client()
        with ThreadPoolExecutor(4) as threads:
            events = set(threads.map(lambda _: ledger.put("id/1", "a", id="1").event, range(4)))
        self.assertEqual(len(events), 1)
        submit = ["submit", "--dir", "ledger", "--key", "python", "--id"]
        theirs = self.verb(*submit, "1", "put", "id/1", "a")
        self.assertEqual([it.height for it in ledger.history("id/1")], [theirs["height"]])
        theirs = self.verb(*submit, "2", "put", "id/2", "a")
        self.assertEqual(ledger.put("id/2", "a", id="2").height, theirs["height"])
        self.assertRaisesRegex(Refused, "^conflict", ledger.put, "id/2", "b", id="2")

    def test_the_command_line_takes_its_proofs(self) -> None:
        ledger = self.client()
        proofs: list[Any] = [ledger.put("file", "x"), ledger.get("file")]
        for shown in [*proofs, ledger.history("file").first]:
            (self.folder / "proof").write_text(json.dumps(shown.proof, indent=2) + "\n")
            report = self.verb("verify", "--genesis", "ledger/genesis.json", "--proof", "proof")
            self.assertTrue(report["ok"])

    def test_exceptions_survive_pickling_and_cannot_control_a_terminal(self) -> None:
        ledger = self.client()
        for call in (
            lambda: ledger.delete("never written"),
            lambda: ledger.put_many({"_tables/\x1b[2J": "1"}),
            lambda: ledger.put("_private/nobody/\x1b[2J", "1"),
            lambda: ledger.genesis.check("{}"),
            lambda: Key.load(self.folder / "\x1b[2J"),
        ):
            with self.assertRaises(Error) as caught:
                call()
            error, copy = caught.exception, pickle.loads(pickle.dumps(caught.exception))
            self.assertEqual(
                (type(copy), str(copy), copy.code), (type(error), str(error), error.code)
            )
            self.assertNotIn("\x1b", str(error))

    def test_a_key_that_others_may_read_is_refused(self) -> None:
        public = Key.named("open", self.folder / "home").public
        self.assertEqual(Key.named("open", self.folder / "home").public, public)
        (self.folder / "home/open.key").chmod(0o644)
        self.assertRaisesRegex(Error, "chmod 600", Key.named, "open", self.folder / "home")
        self.assertRaises(Error, Key.named, "../open", self.folder / "home")

    def test_an_unusable_home_is_named(self) -> None:
        (self.folder / "file").touch()
        for kind in (Error, OSError):
            with self.assertRaisesRegex(kind, "file/home"):
                Key.named("any", self.folder / "file/home")
