"""A read is current if a quorum of seats attests it, and otherwise fails."""

import asyncio
import json
import unittest
from pathlib import Path
from typing import Any
from unittest.mock import Mock, patch

from consortium import AccessError, AsyncClient, Genesis, Key, NotCurrent, Unreachable
from consortium.attestations import ATTESTATIONS_MAX, Count, Tally
from consortium.crypto import digest
from consortium.encoding import fixed
from consortium.proofs import View, faults
from consortium.reads import GRACE, Read
from consortium.sessions import encode
from consortium.statements import header_of

from .ledger import TIMEOUT, Ledger, repeating

KEYS = [Key(bytes([number]) * 32) for number in range(5)]
HEIGHT = 10


def attest(key: Key, **claims: Any) -> str:
    kind = claims.pop("kind", "attestation")
    parts = header_of(kind), {"iss": key.public} | claims
    text = ".".join(encode(json.dumps(part).encode()) for part in parts)
    return f"{text}.{encode(key._secret.sign(text.encode()))}"


class Counting(unittest.TestCase):
    def setUp(self) -> None:
        founders = [{"name": key.public, "identity": key.public} for key in KEYS[:4]]
        self.genesis = Genesis({"version": 3, "name": "a", "founded_us": 0, "founders": founders})
        self.tally = Tally(self.genesis)

    def by(self, number: int, **changed: Any) -> str:
        claims: dict[str, Any] = {"chain": self.genesis.chain.hex(), "nonce": self.tally.nonce}
        return attest(KEYS[number], **(claims | {"view": 0, "height": HEIGHT} | changed))

    def confirmed(self, *texts: object, height: int = HEIGHT) -> int:
        self.tally.add(self.tally.parse(list(texts)))
        return self.tally.count(height).confirmed

    def test_only_a_valid_attestation_of_a_further_seat_counts(self) -> None:
        self.assertEqual(self.confirmed(self.by(0), self.by(1, height=HEIGHT - 1)), 2)
        for name, text in {
            "the same seat": self.by(0, height=1),
            "no seat": self.by(4),
            "a greater height": self.by(2, height=HEIGHT + 1),
            "a huge height": self.by(2, height=2**64 - 1),
            "a height that is no integer": self.by(2, height=True),
            "an unknown view": self.by(2, view=1),
            "another nonce": self.by(2, nonce="00" * 32),
            "another chain": self.by(2, chain="00" * 32),
            "another kind": self.by(2, kind="greeting"),
            "another signer": self.by(4, iss=KEYS[2].public),
            "a short signature": self.by(2)[:-4],
            "too long": self.by(2, padding="x" * 1000),
            "no statement": "a.b.c",
            "no text": {"iss": 1},
        }.items():
            with self.subTest(name):
                self.assertEqual(self.confirmed(text), 2)
        self.assertEqual(self.confirmed(*[""] * ATTESTATIONS_MAX, self.by(2)), 2)
        self.assertEqual(self.confirmed("", self.by(2)), 3)

    def test_the_committee_that_orders_the_next_block_must_attest(self) -> None:
        later = [self.by(number, view=1) for number in (2, 3, 4)]
        self.assertTrue(self.tally.lacks_view(self.tally.parse(later)))
        self.assertEqual(self.confirmed(self.by(0, height=1), *later), 1)

        # The block at `HEIGHT` gives the first member's seat to a newcomer.
        members = [digest("member", fixed(key.public)) for key in KEYS[1:]]
        self.genesis._views.append(View([None] * 4, members, (HEIGHT, b""), "", 4))
        self.assertFalse(self.tally.lacks_view(self.tally.parse(later)))
        self.assertEqual(self.confirmed(), 3)
        self.assertEqual(self.confirmed(height=HEIGHT - 1), 1)

    def test_no_state_before_a_known_view_is_current(self) -> None:
        first = self.genesis._views[0]
        self.genesis._views.append(View([None] * 4, first.members, (HEIGHT + 1, b""), "", 4))
        self.tally = Tally(self.genesis)
        self.assertEqual(self.confirmed(self.by(0), self.by(1), self.by(2)), 0)


class Rules(unittest.TestCase):
    def read(self, count: Count, listed: int, answers: int, denied: int = 0) -> Read[Any]:
        order = [Mock() for _ in range(listed)]
        members = Mock(order=order, faults=lambda seats: faults(max(seats, listed)))
        read: Read[Any] = Read(members, Mock(seats=count.seats), "", Mock(), 0)
        read._count = count
        read._answers = {member: Mock(height=HEIGHT) for member in order[:answers]}
        read._errors = {member: AccessError("forbidden", {}) for member in order[listed - denied :]}
        return read

    def test_a_read_from_a_sole_founder_waits_for_a_witness(self) -> None:
        self.assertTrue(self.read(Count(1, 1), listed=1, answers=1)._is_complete())
        for listed in (2, 3, 4):
            self.assertTrue(self.read(Count(1, 1), listed, answers=2)._is_complete())
            alone = self.read(Count(1, 1), listed, answers=1)
            self.assertEqual((alone._is_complete(), alone._is_attested()), (False, True))

    def test_a_write_waits_briefly_once_a_correct_member_has_denied_access(self) -> None:
        for denied, patience in ((1, None), (2, GRACE)):
            read = self.read(Count(0, 4), listed=4, answers=0, denied=denied)
            read._is_for_signing = True
            with (
                patch.object(read, "_withheld", return_value=None),
                patch.object(read, "_closed", return_value=None),
            ):
                self.assertEqual(read._patience(0, 1), patience)


class Reads(Ledger):
    def mute(self) -> str:
        return self.liar(tell=lambda *_: b"")

    def not_relaying(self, member: int) -> str:
        return self.liar(lambda path: path.replace("&relay=true", ""), member=member)

    def assert_signs_nothing(self, urls: list[str]) -> None:
        with self.assertRaisesRegex(Unreachable, "nothing was sent|too few members") as caught:
            self.client(urls, timeout=1).put("unsent", "1")
        self.assertIsNone(caught.exception.signed)

    def test_a_member_relays_for_a_client_that_reaches_no_quorum(self) -> None:
        for number, urls in enumerate([self.urls[3:], [self.urls[3], self.mute(), self.mute()]]):
            self.client().put("relayed", str(number))
            self.assertEqual(self.client(urls).get("relayed").value, b"%d" % number)

    def test_a_repeated_answer_is_outvoted_or_refused(self) -> None:
        repeater = self.liar(tell=repeating(lambda path: "certified" in path))
        self.client().put("repeated", "old")
        self.client([repeater]).get("repeated")
        self.client().put("repeated", "new")
        self.assertEqual(self.client([repeater, *self.urls[1:]]).get("repeated").value, b"new")
        self.assertRaises(NotCurrent, self.client([repeater]).get, "repeated")

        async def get() -> None:
            async with AsyncClient(repeater, self.genesis(), timeout=TIMEOUT) as ledger:
                await ledger.get("repeated")

        self.assertRaises(NotCurrent, asyncio.run, get())

    def test_a_huge_attested_height_does_not_block_a_read(self) -> None:
        key = Key.load(Path(self.members[0]["dir"], "identity.key"), self.folder / "home")
        chain = self.genesis().chain.hex()

        def boast(path: str, told: bytes) -> bytes:
            nonce = path.partition("nonce=")[2][:64]
            huge = attest(key, chain=chain, nonce=nonce, view=2**40, height=2**60)
            return json.dumps(json.loads(told) | {"attestations": [huge]}).encode()

        self.client().put("huge", "1")
        urls = [self.liar(tell=boast), *self.urls[1:]]
        self.assertEqual(self.client(urls).get("huge").value, b"1")

    def test_two_addresses_of_one_member_are_one_seat(self) -> None:
        self.client().put("seats", "1")
        urls = [self.not_relaying(member) for member in (0, 0, 1, 1)]
        with self.assertRaisesRegex(NotCurrent, "only 2 of the 3"):
            self.client(urls).get("seats")
        self.assert_signs_nothing(urls)
        self.assertEqual(self.client([self.liar() for _ in urls]).get("seats").value, b"1")
