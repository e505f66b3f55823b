"""Plain values under `_private/` from format 2, before and after the ledger's upgrade."""

import json

from consortium import ConfidentialError, Refused
from consortium.operations import encode_put

from .ledger import TIMEOUT, Ledger
from .test_terms import watching

NOTE = "_private/notes/1"


class Upgrade(Ledger):
    names, flags = "alice", ("--members", "1", "--format", "2")

    def test_an_old_plain_value_stays_readable_and_no_new_one_is_sent(self) -> None:
        # No client writes in this format, but the member still signs for its HTTP callers.
        alice = self.enterContext(self.member(0))
        body = json.dumps({"operation": {"put": {"key": NOTE, "value": "plain"}}}).encode()
        alice._members.order[0].ask("/v1/transactions", TIMEOUT, "POST", body, "application/json")
        read = alice.get(NOTE)
        self.assertEqual((read.value, self.genesis().check(read.proof)), (b"plain", read))

        with watching() as seen:
            self.assertRaisesRegex(Refused, "^needs_upgrade", alice.put, NOTE, "price")
            self.assertRaises(ConfidentialError, alice.submit, encode_put(NOTE, "price"))
            self.verb("upgrade", "consent", "--dir", "ledger")
            self.assertRaises(ConfidentialError, alice.put, NOTE, "price")
        self.assertFalse(any(b"price" in body for _, body in seen))

        self.assertEqual(alice.entries().read(NOTE).text(), "plain")
        alice.delete(NOTE)
        alice.put("notes/1", "new")
