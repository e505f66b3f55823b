"""Members that lie, lose answers, hang, die and come back."""

import json
import pickle
import signal
import time
from datetime import UTC, datetime

from consortium import Client, Error, Genesis, Key, NotCurrent, Refused, Unreachable
from consortium.proofs import read_group

from .ledger import TIMEOUT, Ledger, repeating


def without_contact(_: str, told: bytes) -> bytes:
    """Makes a member attest nothing."""
    return told.replace(b'"attestations"', b'"other"')


class OneMember(Ledger):
    names, flags = "alice", ("--members", "1")

    def test_a_read_needs_an_attestation_even_if_no_fault_is_tolerated(self) -> None:
        self.client().put("aged", "1")
        self.client().get("aged")
        cut_off = self.liar(tell=without_contact)
        self.assertRaises(NotCurrent, self.client([cut_off], timeout=1).get, "aged")


class Faults(Ledger):
    def saying(self, answer: bytes, path: str = "/v1/status") -> str:
        """A member that gives this answer to everything, with the HTTP status of `path`."""
        return self.liar(lambda _: path, lambda *_: answer)

    def everywhere(self, height: int) -> None:
        """Waits until each member has certified that block."""
        for url in self.urls:
            while self.client([url]).get("any").height < height:
                time.sleep(0.05)

    def test_a_write_whose_answer_was_lost_is_sent_again_and_executes_once(self) -> None:
        def lose(path: str, answer: bytes) -> bytes:
            # The checks before signing have already begun, so they keep the normal timeout.
            if path.startswith("/v1/spaces"):
                writer._members.timeout = 3
            return b"" if "wait=" in path else answer

        mute = self.liar(tell=lose)
        writer = self.client([mute])
        with self.assertRaises(Unreachable) as caught:
            writer.put("lost", "1")
        assert caught.exception.signed
        ledger = self.client([mute, *self.urls[1:]])
        result = ledger.send(caught.exception.signed)
        self.assertEqual([it.height for it in ledger.history("lost")], [result.height])

    def test_a_member_that_hangs_is_passed_over(self) -> None:
        self.kill(3, signal.SIGSTOP)
        self.addCleanup(self.kill, 3, signal.SIGCONT)
        ledger = self.client(self.urls[::-1])
        ledger.put("hangs", "1")
        self.assertEqual(ledger.get("hangs").value, b"1")

    def test_pages_of_a_state_that_nobody_holds_come_from_a_later_one(self) -> None:
        ledger = self.client(self.urls[:1])
        ledger.transact({"held/1": "old", "held/2": "old", "held/3": "old"})
        forgets = self.liar(lambda path: path.replace("state=", "state=9999"))
        listing = self.client([forgets]).list("held/", limit=1)
        ledger.transact({"held/2": None, "held/3": "new"})
        self.assertEqual([it.value for it in listing], [b"old"] * 3)

    def test_old_proofs_bring_no_plain_value_into_a_forgettable_space(self) -> None:
        stale = self.liar(tell=repeating(lambda path: "certified" in path))
        alone = [stale, *(self.saying(b"") for _ in "abc")]
        self.client([stale]).sign(b"any")
        self.client([stale]).spaces("people/1", limit=1000)
        self.everywhere(self.create_unused_forgettable_space("people/").height)
        for urls in ([stale, *self.urls[1:]], [stale, self.urls[1]]):
            with self.assertRaisesRegex(Error, "nothing was sent"):
                self.client(urls).put("people/1", "Ann")
        with self.assertRaises(Unreachable) as caught:
            self.client(alone, timeout=2).put("people/1", "Ann")
        self.assertIsNone(caught.exception.signed)

    def test_the_height_of_one_member_does_not_move_the_expiry(self) -> None:
        def expiry(ledger: Client) -> int:
            return read_group(ledger.sign(b"any")[40:-64])[0][1]

        height = self.client().put("expiry", "1").height
        self.everywhere(height)
        # An application without proofs of its state, of which the members tell their status.
        document = json.loads((self.folder / "ledger/genesis.json").read_text())
        document["parameters"]["application"] = "accounts"
        other, key = Genesis(document), Key.named("python", self.folder / "home")

        def status(genesis: Genesis, height: int) -> str:
            return self.saying(
                json.dumps({"chain": genesis.chain.hex(), "height": height}).encode()
            )

        honest = [status(other, 70) for _ in "abc"]
        for lie in (0, 900_000_000):
            ledger = self.client([status(self.genesis(), lie), *self.urls[1:]])
            self.assertIn(expiry(ledger) - height, range(5000, 5100))
            self.assertEqual(expiry(Client([status(other, lie), *honest], other, key)), 5070)

    def test_a_refusal_of_any_form_is_one_members_failure(self) -> None:
        usual = {"status": 503, "code": "x", "message": "", "help": ""}
        for name in (*usual, "retry_after_ms"):
            for odd in ({"toString": 1}, float("nan")):
                liar = self.saying(json.dumps(usual | {name: odd}).encode(), "/v1/nothing")
                self.assertIsNone(self.client([liar, *self.urls[1:]]).get("absent").value)
                self.assertRaises(Unreachable, self.client([liar], timeout=0.3).get, "absent")

    def test_without_a_quorum_only_the_past_can_be_read(self) -> None:
        self.everywhere(self.client().put("aged", "1").height)
        cut_off = self.liar(tell=without_contact)
        alone = self.liar(lambda path: path.replace("&relay=true", ""))
        for urls in ([cut_off], [alone, self.saying(b"")]):
            ledger = self.client(urls, timeout=1)
            with self.assertRaisesRegex(NotCurrent, r"block \d+, made [\dms ]+ ago") as caught:
                ledger.get("aged")
            self.assertEqual(
                ledger.entries().at(caught.exception.height or 0).read("aged").text(), "1"
            )

        ledger = self.client([cut_off], timeout=1)
        for read in (
            lambda: ledger.entries().read("aged"),
            lambda: ledger.entries().list("aged"),
            lambda: ledger.entries().history("aged"),
            lambda: ledger.entries().prove("aged"),
            lambda: ledger.entries().at(datetime(2999, 1, 1, tzinfo=UTC)).read("aged"),
            lambda: ledger.diff(0),
        ):
            self.assertRaises(NotCurrent, read)
        self.client([cut_off, *self.urls[1:]]).get("aged")

    def test_json_that_repeats_a_field_is_rejected(self) -> None:
        twice = self.liar(tell=lambda _, told: told.replace(b'{"', b'{"x":1,"\\u0078":2,"', 1))
        ledger = self.client([twice], timeout=1)
        self.assertRaises(Unreachable, ledger.get, "any")
        # The read may only have timed out on a busy machine, so get the reason from one request.
        [member] = ledger._members.order
        self.assertRaisesRegex(Unreachable, "not valid JSON", member.ask, "/v1/status", TIMEOUT)
        document = (self.folder / "ledger/genesis.json").read_text()
        (self.folder / "twice.json").write_text(document.replace("{", '{"name": "other",', 1))
        with self.assertRaisesRegex(ValueError, "repeats the field 'name'"):
            Genesis.load(self.folder / "twice.json")

    def test_a_members_text_cannot_control_a_terminal(self) -> None:
        problem = {"status": 400, "code": "no\n", "message": "zürich\x1b[2J\x9b\u202e"}
        with self.assertRaises(Refused) as caught:
            self.client([self.saying(json.dumps(problem).encode(), "/v1/nothing")]).get("any")
        self.assertEqual(str(caught.exception), r"no\n: zürich\x1b[2J\x9b\u202e")

    def test_exceptions_survive_pickling(self) -> None:
        ledger, mute = self.client(), self.client([self.saying(b"")], timeout=0.1)
        signed = ledger.sign(b"\1\1\0\0\0k\0\0\0\0")
        for call in (
            lambda: ledger.delete("never written"),
            lambda: ledger.list(limit=1001),
            lambda: ledger.genesis.check("{}"),
            lambda: mute.send(signed),
        ):
            with self.assertRaises(Error) as caught:
                call()
            error, copy = caught.exception, pickle.loads(pickle.dumps(caught.exception))
            self.assertIs(type(copy), type(error))
            self.assertEqual((str(copy), vars(copy)), (str(error), vars(error)))
        self.assertEqual(copy.signed, signed)

    def test_signed_bytes_stay_out_of_a_space_that_was_created_since(self) -> None:
        ledger = self.client()
        signed = ledger.sign(b"\1\6\0\0\0late/1\3\0\0\0Ann")
        self.everywhere(self.create_unused_forgettable_space("late/").height)
        self.assertRaisesRegex(Error, "nothing was sent", ledger.send, signed)

    def test_no_message_moves_a_reader_beyond_what_a_block_can_hold(self) -> None:
        due = self.client().put("chosen", "1").event
        for last in (999_999_999, 1 << 20):
            ledger = self.client([self.saying(b"id: %d\n\n" % last), *self.urls[1:]])
            events = ledger.events(0, due + 1, prefix="chosen")
            self.assertEqual([it.sequence for it in events], [due])


class Restarts(Ledger):
    def test_writes_pages_and_events_go_on_when_their_member_is_killed(self) -> None:
        ledger, keys = self.client(), [b"k/%d" % number for number in range(9)]
        first = ledger.transact(dict.fromkeys(keys, "old"))
        events = self.enterContext(self.client().events(first.event))
        alone = self.enterContext(self.client(self.urls[:1]).events(first.event, prefix="k/"))
        self.assertEqual([next(events).sequence, next(alone).sequence], [first.event] * 2)
        listing = self.client().list("k/", limit=2)
        self.kill(0)
        results = [ledger.put(key, "new") for key in (keys[8], b"other", keys[7])]
        self.assertEqual([(it.key, it.value) for it in listing], [(it, b"old") for it in keys])
        self.assertEqual([next(events).sequence for _ in results], [it.event for it in results])
        self.start("start", "--dir", self.members[0]["dir"])
        self.assertEqual([next(alone).sequence for _ in "ab"], [it.event for it in results[::2]])
