"""The encryption of confidential spaces, against the vectors that all clients share."""

import json
import os
import tempfile
import unittest
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

from consortium.confidential import (
    Epoch,
    EpochKeys,
    Opened,
    ReadingKey,
    ReadingSecret,
    Sealed,
    Space,
    derive_key_pair,
)
from consortium.disclosure import CONTENT_BYTES_MAX, ConfidentialError, Disclosure
from consortium.pins import Pins, ReaderList, file_of


def decoded(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: it if name == "why" else decoded(it) for name, it in value.items()}
    if isinstance(value, list):
        return [decoded(it) for it in value]
    return bytes.fromhex(value) if isinstance(value, str) else value


GOLDEN = Path(os.environ.get("TEST_GOLDEN", Path(__file__).parent / "../../../tests/golden"))
VECTORS = decoded(json.loads((GOLDEN / "confidential.json").read_text()))
READER, SIGNER = VECTORS["reader"], VECTORS["signer"]
SECRET = ReadingSecret.derive(VECTORS["seed"])


def spaces() -> Iterator[tuple[Any, EpochKeys]]:
    for it in VECTORS["spaces"]:
        space = Space(it["origin"], it["prefix"], it["names"] == 2, it["id"])
        yield it, SECRET.open_grant(space, Epoch(it["epoch"], it["check"]), READER, it["grant"])


class Confidential(unittest.TestCase):
    @contextmanager
    def fails(self, code: str) -> Iterator[None]:
        with self.assertRaises(ConfidentialError) as caught:
            yield
        self.assertEqual(caught.exception.code, code)

    def test_key_derivation_matches_rfc_9180_appendix_a_1_1(self) -> None:
        material = "6db9df30aa07dd42ee5e8181afdb977e538f5e1fec8a06223f33f7013e525037"
        point = derive_key_pair(bytes.fromhex(material)).public_key().public_bytes_raw()
        self.assertEqual(
            point.hex(), "3948cfe0ad1ddb695d780e59077195da6c56506b027329794ab02bca80815c4d"
        )

    def test_reading_keys_match_the_vectors(self) -> None:
        for generation, encoded in enumerate(VECTORS["reading_keys"]):
            key = ReadingSecret.derive(VECTORS["seed"], generation).public
            self.assertEqual((key.encoded, key.generation), (encoded, generation))
        for encoded in VECTORS["invalid_reading_keys"]:
            with self.fails("reading_key"):
                ReadingKey(encoded)

    def test_a_grant_opens_only_for_its_reader_and_with_the_right_secrets(self) -> None:
        for vector, keys in spaces():
            grant = vector["grant"]
            for reader, bad in (SIGNER, grant), (READER, grant[1:]), (READER, bytes(112)):
                with self.fails("grant_unreadable"):
                    SECRET.open_grant(keys.space, keys.epoch, reader, bad)
            for bad in vector["mismatched_grants"]:
                with self.fails("grant_mismatch"):
                    SECRET.open_grant(keys.space, keys.epoch, READER, bad)
            flipped = replace(keys.space, hides_names=not keys.space.hides_names)
            with self.fails("grant_mismatch"):
                SECRET.open_grant(flipped, keys.epoch, READER, grant)

    def test_envelopes_and_disclosures_match_the_vectors(self) -> None:
        for vector, keys in spaces():
            for it in vector["envelopes"]:
                sealed = keys.seal(it["key"], SIGNER, it["value"], it["nonce"])
                self.assertEqual(sealed, Sealed(it["stored_key"], it["envelope"]))
                proved = (sealed.stored_key, SIGNER, sealed.envelope)
                self.assertEqual(keys.open(*proved), Opened(it["key"], it["value"]))
                claim = Disclosure(it["opening"], it["name_secret"], it["name"], it["value"])
                self.assertEqual(keys.disclose(*proved), claim)
                self.assertEqual(claim.verify(*proved), it["key"])
                for false in (
                    replace(claim, value=claim.value + b"\0"),
                    replace(claim, name=b"18"),
                    replace(claim, opening=claim.opening + b"\0"),
                    replace(claim, name_secret=bytes(32)),
                ):
                    with self.fails("disclosure"):
                        false.verify(*proved)
                with self.fails("envelope_unreadable"):
                    keys.open(sealed.stored_key, READER, sealed.envelope)

    def test_the_envelopes_of_a_dishonest_writer_do_not_open(self) -> None:
        for vector, keys in spaces():
            for it in vector["invalid_envelopes"]:
                with self.subTest(it["why"]), self.fails("envelope_unreadable"):
                    keys.open(it["stored_key"], SIGNER, it["envelope"])
            with self.fails("not_envelope"):
                keys.open(keys.space.prefix, SIGNER, b"price 120")

    def test_padding_matches_the_vectors(self) -> None:
        _, keys = next(spaces())
        for size in VECTORS["sizes"]:
            sealed = keys.seal(keys.space.prefix, SIGNER, bytes(size["value"]))
            self.assertEqual(len(sealed.envelope), size["envelope"])
        with self.assertRaises(ValueError):
            keys.seal(keys.space.prefix, SIGNER, bytes(CONTENT_BYTES_MAX + 1))

    def test_a_new_epoch_keeps_the_names_and_needs_a_new_grant(self) -> None:
        first = EpochKeys.create(bytes(32), b"_private/alice/", hides_names=True)
        second, key = first.next_epoch(), b"_private/alice/17"
        sealed = second.seal(key, SIGNER, b"price 120")
        self.assertEqual(sealed.stored_key, first.stored_key(key))
        self.assertNotEqual(sealed, second.seal(key, SIGNER, b"price 120"))
        with self.fails("other_epoch"):
            first.open(sealed.stored_key, SIGNER, sealed.envelope)
        grant = second.grant(READER, SECRET.public)
        granted = SECRET.open_grant(first.space, second.epoch, READER, grant)
        opened = granted.open(sealed.stored_key, SIGNER, sealed.envelope)
        self.assertEqual(opened, Opened(key, b"price 120"))


class ReplacedKeys(unittest.TestCase):
    def test_an_accepted_key_or_the_clients_own_new_one_explains_no_other_change(self) -> None:
        prefix, keys = b"_private/alice/", [str(digit) * 64 for digit in range(10)]

        def list_of(revision: int, digits: dict[str, int]) -> ReaderList:
            readers = {keys[digit]: name for name, digit in digits.items()}
            return ReaderList(prefix, bytes(32), revision, revision, bytes(32), readers)

        # The owner alice has the key 1 or, if that is accepted, 4. The client has the key 9.
        before = list_of(1, {"alice": 1, "bob": 2})
        for is_accepted, readers, signer, refusal in [
            (False, {"alice": 1, "bob": 9}, keys[1], None),
            (False, {"alice": 1, "bob": 9}, None, "has not signed"),
            (False, {"alice": 9, "bob": 2}, keys[2], "not known as an owner"),
            (False, {"alice": 1, "bob": 5}, keys[1], "reader bob.*consortium client accept"),
            (True, {"alice": 4, "bob": 2}, keys[4], None),
            (True, {"alice": 4, "bob": 2, "carol": 3}, keys[4], "the new reader carol"),
            (True, {"alice": 1, "bob": 2, "carol": 3}, keys[1], "lost its name.*client accept"),
        ]:
            pins = Pins(Path(self.enterContext(tempfile.TemporaryDirectory())))
            pins.update(before, True, keys[1])
            if is_accepted:
                # This is what `consortium client accept` writes.
                pin: Any = pins.read(file_of(prefix), dict)
                pin["readers"]["alice"] = keys[4]
                pin["replaced"] = {keys[1]: keys[4]}
                pin["list"] |= {"approved": [keys[2], keys[4]], "owners": [keys[4]]}
                pins.write(file_of(prefix), pin)
                pins.approve(list_of(2, {"bob": 2}))
            self.assertTrue(pins.has(before, keys[9]))

            now = list_of(2, readers)
            if refusal:
                with self.assertRaisesRegex(ConfidentialError, refusal):
                    pins.advance(now, signer, keys[9], True)
            else:
                pins.advance(now, signer, keys[9], True)
                self.assertTrue(pins.has(now, keys[9]))
