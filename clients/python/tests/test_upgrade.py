"""Ledgers of older formats: plain values under `_private/`, and proofs with whole pages."""

import json
from urllib.request import Request, urlopen

from consortium import ConfidentialError, Page, ProofError, ProofHasNeighbours, Refused
from consortium.encoding import Reader, part

from .ledger import TIMEOUT, Ledger

NOTE = "_private/notes/1"


class Upgrade(Ledger):
    names, flags = "alice", ("--members", "1", "--format", "2")

    def test_an_old_plain_value_stays_readable_and_no_new_one_is_sent(self) -> None:
        # No client writes in this format, but the member still signs for its HTTP callers.
        alice = self.enterContext(self.member(0))
        body = json.dumps({"operation": {"put": {"key": NOTE, "value": "plain"}}}).encode()
        headers = {"Content-Type": "application/json"}
        urlopen(Request(f"{self.urls[0]}/v1/transactions", body, headers), timeout=TIMEOUT).close()
        self.assertEqual(alice.get(NOTE).value, b"plain")

        self.assertRaisesRegex(Refused, "^needs_upgrade", alice.put, NOTE, "price")
        self.verb("upgrade", "consent", "--dir", "ledger")
        self.assertRaises(ConfidentialError, alice.put, NOTE, "price")

        self.assertEqual(alice.entries().read(NOTE).text(), "plain")
        alice.delete(NOTE)
        alice.put("notes/1", "new")


class WholePages(Ledger):
    names, flags = "alice", ("--members", "1", "--format", "6")

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        # They fit into one response to a listing.
        cls().client().transact({f"r/{number:03}": "x" * 250 for number in range(50, 140)})

    def test_a_file_with_other_records_is_made_only_on_request(self) -> None:
        entries = self.client().entries()
        self.assertRaises(ProofHasNeighbours, entries.prove, "r/100")
        page = self.genesis().check(entries.with_neighbours().prove("r/100").file)
        assert isinstance(page, Page)
        self.assertEqual([entry.key for entry in page.items], [b"r/100"])

    def test_a_list_that_lacks_a_page_ends_before_the_gap_and_says_so(self) -> None:
        ledger = self.client()
        whole = ledger.genesis.check(ledger.list("r/").first.proof or {})
        assert isinstance(whole, Page)
        self.assertEqual((len(whole.items), whole.next), (90, None))
        r = Reader(bytes.fromhex(whole.proof["map"]))
        head, pages = r.take(33) + part(r.part()) + part(r.part()), []
        while r.left:
            pages.append(part(r.part()))
        self.assertGreater(len(pages), 3)
        for lacking in pages:
            rest = head + b"".join(page for page in pages if page != lacking)
            try:
                short = ledger.genesis.check(whole.proof | {"map": rest.hex()})
            except ProofError:
                continue
            assert isinstance(short, Page)
            self.assertEqual(short.items, whole.items[: len(short.items)])
            self.assertIsNotNone(short.next)
