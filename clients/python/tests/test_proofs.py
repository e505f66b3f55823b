"""Proofs after views have rotated: whole, changed, and with attachments."""

import copy
import hashlib
import json
import random
import unittest
from collections.abc import Iterator
from typing import Any
from unittest.mock import patch

from consortium import Client, Genesis, ProofError, crypto
from consortium.encoding import u

from .ledger import Ledger


def changed(value: Any, chance: random.Random) -> Iterator[Any]:
    """Copies of `value`, each with one thing otherwise: every field has its turn."""
    if isinstance(value, dict | list):
        for name in list(value) if isinstance(value, dict) else range(len(value)):
            for other in changed(value[name], chance):
                whole = copy.copy(value)
                whole[name] = other
                yield whole
        if isinstance(value, list) and value:
            yield from (value[1:], value[:-1], value + value[-1:])
    elif isinstance(value, str) and value:
        for at in chance.sample(range(len(value)), min(len(value), 2 + len(value) // 200)):
            digit = chance.choice("0123456789abcdef".replace(value[at], ""))
            yield value[:at] + digit + value[at + 1 :]
        yield from (value[:-2], value + "01", 7)
    else:
        yield from (value + 1, -1, 1 << 64, None) if isinstance(value, int) else ("00" * 32,)


class Proofs(Ledger):
    flags = ("--rotation-blocks", "8")

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        ledger = cls().client()
        ledger.transact({f"r/{number:03}": "x" * 100 for number in range(200)})
        while len(ledger.put("turn", "x").proof.get("views", [])) < 2:
            pass

    def test_no_field_of_a_proof_can_be_changed(self) -> None:
        ledger, chance = self.client(), random.Random(19)
        shown: list[Any] = [ledger.put("k", "v"), ledger.get("k"), ledger.get("absent")]
        shown += [ledger.history("turn").first, ledger.list("r/10").first]
        for one in shown:
            self.assertEqual(self.genesis().check(one.proof).proof, one.proof)
            for proof in changed(one.proof, chance):
                # One that has walked the views must be as strict as one that has not.
                for genesis in (ledger.genesis, self.genesis()):
                    with self.assertRaises(ProofError, msg=json.dumps(proof)):
                        genesis.check(proof)

    def test_a_proof_needs_its_view_chain_which_does_not_count_towards_its_size(self) -> None:
        proof = self.client().put("turn", "x").proof
        short = {name: field for name, field in proof.items() if name != "views"}
        self.assertRaisesRegex(ProofError, "another view", self.genesis().check, short)

        file = json.dumps(proof, indent=2) + "\n"
        rest = len(file) - sum(map(len, proof["views"]))
        with patch("consortium.proof_file.PROOF_BYTES_MAX", rest):
            self.genesis().check(file)
        with patch("consortium.proof_file.PROOF_BYTES_MAX", rest - 1):
            self.assertRaisesRegex(ProofError, "more than", self.genesis().check, file)

    def check_attached(self, plain: str, digits: str, expected: bytes | None) -> None:
        """Checks the proof `plain` with an attachment, which is invalid if `expected` is None."""
        genesis, line = self.genesis(), f'  "attachment": "{digits}",\n'
        good = "{\n" + line + plain[2:]
        others = (digits[:-2], digits + "00", digits.upper(), digits[2:] + digits[:2], "")
        bad = [good.replace(digits, other, 1) for other in others] + [good.replace(line, 2 * line)]
        self.assertIsNone(genesis.check_attachment(plain))
        if expected is None:
            bad.append(good)
        else:
            for form in (good, json.loads(good)):
                found = genesis.check_attachment(form)
                self.assertEqual(found and found.value, expected)
            (self.folder / "attached").write_text(good)
            report = self.verb("verify", "--genesis", "ledger/genesis.json", "--proof", "attached")
            self.assertEqual(report["disclosed"], expected.decode())
            self.assertEqual(genesis.check(good), genesis.check(plain))
        for file in bad:
            self.assertRaises(ProofError, genesis.check, file)
            self.assertRaises(ProofError, genesis.check_attachment, file)

    def test_an_attached_large_row_is_verified_and_returned(self) -> None:
        ledger = self.client()
        row = b"\1b\0\0\0\0\2hi" + b"\1a\1\0\0\0\1\xff" + b"\1c\2\0\0\0\0"
        head = '{"":{"id":1,"pieces":2,"digest":"' + crypto.plain_digest(row).hex() + '"}}'
        for key, held, expected in [
            ("a/_tables/1", head, rb'{"":["c"],"a":"\\xff","b":"hi"}'),
            ("a/2", head, None),
            ("a/_tables/3", head + " ", None),
        ]:
            shown: list[Any] = [ledger.put(key, held), ledger.get(key), ledger.history(key).first]
            for one in shown:
                self.check_attached(json.dumps(one.proof, indent=2) + "\n", row.hex(), expected)

    def test_an_attached_forgettable_value_is_verified_and_returned(self) -> None:
        (self.folder / "deed").write_text("Bob buys 40 chairs")
        # The other tests need a scratch pad, which has no forgettable space.
        removal = "space remove people/ --entries --vote --dir ledger"
        self.addCleanup(self.verb, *removal.split())
        for command in (
            "space create people/ --writers alice --forgettable",
            "file put people/1 deed --store files",
            "file get people/1 --store files --out copy --proof deed.proof",
        ):
            self.verb(*command.split(), "--dir", "ledger", "--as", "alice")
        first, line, rest = (self.folder / "deed.proof").read_text().split("\n", 2)
        digits = line.split('"')[3]
        value = bytes.fromhex(digits)[32:]
        self.assertEqual(json.loads(value)["name"], "deed")
        self.check_attached(f"{first}\n{rest}", digits, value)

    def test_the_policy_members_is_a_list_with_one_entry(self) -> None:
        document = json.loads((self.folder / "ledger/genesis.json").read_text())
        listed = {"listed": [b"every client that a member names".hex()]}
        closed = [document | {"parameters": {"clients": it}} for it in ("members", listed)]
        self.assertEqual(Genesis(closed[0]).chain, Genesis(closed[1]).chain)

    def test_the_digest_of_the_genesis_document_is_enough(self) -> None:
        written = self.client().put("digest", "x")
        chain = self.verb("block", "0", "--dir", "ledger")["chain"]
        self.assertEqual(
            Client(self.urls, chain).genesis.check(written.proof).height, written.height
        )
        self.assertRaises(ProofError, Client, self.urls, "00" * 32)
        document = json.loads((self.folder / "ledger/genesis.json").read_text())
        for other in changed(document, random.Random(19)):
            with self.assertRaises(ProofError, msg=json.dumps(other)):
                Genesis(other).check(written.proof)


class Crypto(unittest.TestCase):
    def test_a_signature_holds_where_zip_215_says_so(self) -> None:
        def encode(point: crypto.Point) -> bytes:
            x, y = (it * pow(point[2], -1, crypto.P) % crypto.P for it in point[:2])
            return u(256, y | (x & 1) << 255)

        # A point of order 4 in R: only the equation with the cofactor holds.
        small = crypto.point(bytes(32))
        assert small
        key = encode(crypto.times(7, crypto.BASE))
        start = encode(crypto.add(crypto.times(11, crypto.BASE), small))
        k = int.from_bytes(hashlib.sha512(start + key + b"said").digest(), "little")
        s = (11 + 7 * k) % crypto.ELL
        self.assertTrue(crypto.is_signed(key, start + u(256, s), b"said"))
        self.assertFalse(crypto.is_signed(key, start + u(256, s), b"other"))
        self.assertFalse(crypto.is_signed(key, start + u(256, s + crypto.ELL), b"said"))
