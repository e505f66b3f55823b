"""Members that lose answers, hang, die and come back."""

import signal

from consortium import Unreachable

from .ledger import Ledger


class Faults(Ledger):
    def test_a_write_whose_answer_was_lost_is_sent_again_and_executes_once(self) -> None:
        mute = self.liar(tell=lambda path, answer: b"" if "wait=" in path else answer)
        with self.assertRaises(Unreachable) as caught:
            self.client([mute], timeout=3).put("lost", "1")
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
