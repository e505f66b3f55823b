"""`_private/` on a ledger that was founded with format 2, before and after its upgrade."""

from consortium import Client, ConfidentialError, Error, Rejected
from consortium.encoding import part

from .ledger import TIMEOUT, Ledger
from .test_terms import watching

NOTE, PERSON, DEALS = "_private/notes/1", "_private/people/1", "_private/alice/deals/"
BIDS = "_private/alice/bids/"


class Upgrade(Ledger):
    names, flags = "alice", ("--members", "1", "--format", "2")

    def test_private_is_ordinary_until_the_upgrade_although_a_member_denies_that(self) -> None:
        alice = self.enterContext(self.member(0))
        alice.put(NOTE, "one")
        with self.assertRaises(Rejected) as caught:
            alice.cas(NOTE, "other", "two")
        self.assertEqual(caught.exception.result.code_name, "mismatch")
        alice.transact({NOTE: "two"}, if_value={NOTE: "one"})
        relay = self.enterContext(Client(self.urls, self.genesis(), timeout=TIMEOUT))
        relay.send(alice.sign(b"\1" + part(NOTE) + part("three")))
        read = alice.get(NOTE)
        self.assertEqual((read.value, self.genesis().check(read.proof)), (b"three", read))

        alice.create_space("_private/people/", ["alice"], forgettable=True)
        with self.assertRaisesRegex(Error, "use put_forgettable"):
            alice.put(PERSON, "erasable")
        alice.put_forgettable(PERSON, "erasable")
        self.assertEqual(alice.get_forgettable(PERSON), b"erasable")

        old: dict[str, bytes] = {}

        def replay(path: str, answer: bytes) -> bytes:
            return answer if path.startswith("/v1/transactions") else old.setdefault(path, answer)

        url = self.liar(tell=replay, is_older=True)
        deceived = self.enterContext(Client(url, self.genesis(), alice.key, timeout=TIMEOUT))
        # The member keeps its answers to the reads that a write makes.
        deceived.sign(b"\3" + part("any"))
        deceived.sign(b"\1" + part("any") + part("value"))
        self.assertIsNone(deceived.get(DEALS + "1").value)

        last: dict[str, bytes] = {}
        is_upgraded = False

        def replay_space(path: str, answer: bytes) -> bytes:
            """Keeps showing a forgettable space after a confidential one has replaced it."""
            is_lookup = path.startswith("/v1/spaces") and b"_private/".hex() not in path
            if not (is_upgraded and (is_lookup or path.startswith("/v1/kv"))):
                last[path] = answer
            return last[path]

        url = self.liar(tell=replay_space, is_older=True)
        misled = self.enterContext(Client(url, self.genesis(), alice.key, timeout=TIMEOUT))
        alice.create_space(BIDS, ["alice"], forgettable=True)
        with self.assertRaisesRegex(Error, "use put_forgettable"):
            misled.put(BIDS + "1", "erasable")

        self.verb("upgrade", "consent", "--dir", "ledger")
        is_upgraded = True
        self.verb("space", "remove", BIDS, "--as", "alice", "--dir", "ledger")
        for prefix in DEALS, BIDS:
            alice.create_space(prefix, "alice", readers=[])
        with watching() as seen:
            with self.assertRaises(ConfidentialError):
                misled.put_forgettable(BIDS + "1", "price")
            for client, key in (deceived, DEALS + "1"), (alice, NOTE):
                with self.assertRaises(ConfidentialError):
                    client.put(key, "price")
                with self.assertRaises(ConfidentialError):
                    client.submit(b"\1" + part(key) + part("price"))
            alice.put(DEALS + "1", "price")
        self.assertFalse(any(b"price" in body for _, body in seen))
        self.assertEqual([alice.get(it).value for it in (DEALS + "1", NOTE)], [b"price", b"three"])
        alice.delete(NOTE)
