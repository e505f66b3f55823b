"""Compares events with their receipts, without a ledger."""

import unittest
from datetime import UTC, datetime
from typing import Any
from unittest.mock import Mock

from consortium import ProofError
from consortium.crypto import digest
from consortium.encoding import part, u
from consortium.event_proofs import INVALID, Event, EventVerifier, Receipt

CLIENT = "11" * 32
TIME = datetime(2026, 1, 1, tzinfo=UTC)


def compare(operation: bytes, code: int, shown: Any, prefix: bytes = b"") -> Event:
    """Checks an event that shows `operation` as `shown`, in a stream filtered by `prefix`."""
    genesis = Mock(parameters={"application": "records"}, founders={CLIENT: "alice"})
    verifier = EventVerifier(Mock(), genesis, prefix, None)
    receipt = Receipt(0, 1, CLIENT, 7, digest("outcome", u(16, code)), operation, TIME)
    claim = Event(0, 1, TIME, CLIENT, 7, "alice", shown, code, b"")
    return verifier._compare(Mock(), claim, receipt)


class InvalidOperations(unittest.TestCase):
    def test_an_invalid_operation_may_be_shown_in_hex_or_decoded(self) -> None:
        put = b"\x01" + part(b"k" * 1025) + part(b"v")
        self.assertEqual(compare(put, INVALID, put.hex(), b"other/").operation, put.hex())
        decoded = {"put": {"key": "k" * 1025, "value": "v"}}
        self.assertEqual(compare(put, INVALID, decoded).operation, decoded)

    def test_no_other_form_is_accepted(self) -> None:
        put = b"\x01" + part(b"k") + part(b"v")
        other = {"put": {"key": "k", "value": "other"}}
        for code, shown in (INVALID, "00"), (INVALID, other), (0, put.hex()):
            with self.assertRaisesRegex(ProofError, "differs from its proof"):
                compare(put, code, shown)
