"""Disclosures of confidential values, against tests/golden/confidential.json. No member runs."""

import json
import os
import unittest
from dataclasses import replace
from pathlib import Path
from typing import Any

from consortium.disclosure import ConfidentialError, Disclosure, envelope_bytes


def decoded(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: it if name == "why" else decoded(it) for name, it in value.items()}
    if isinstance(value, list):
        return [decoded(it) for it in value]
    return bytes.fromhex(value) if isinstance(value, str) else value


VECTORS = decoded(json.loads(Path(os.environ["TEST_GOLDEN"], "confidential.json").read_text()))


class Vectors(unittest.TestCase):
    def test_only_the_true_disclosure_of_an_envelope_is_accepted(self) -> None:
        envelopes = [envelope for space in VECTORS["spaces"] for envelope in space["envelopes"]]
        self.assertTrue(envelopes)
        for it in envelopes:
            proved = (it["stored_key"], VECTORS["signer"], it["envelope"])
            claim = Disclosure(it["opening"], it["name_secret"], it["name"], it["value"])
            self.assertEqual(claim.verify(*proved), it["key"])
            for false in (
                replace(claim, value=claim.value + b"\0"),
                replace(claim, name=b"18"),
                replace(claim, opening=claim.opening + b"\0"),
                replace(claim, name_secret=bytes(32)),
            ):
                self.assertRaises(ConfidentialError, false.verify, *proved)

    def test_the_size_of_an_envelope_follows_from_that_of_its_value(self) -> None:
        for size in VECTORS["sizes"]:
            self.assertEqual(envelope_bytes(size["value"]), size["envelope"])
