"""The mistyped keys and the values that count as slips near a space with private fields."""

import unittest

from consortium.first_edition import looks_like_record
from consortium.near_miss import is_far_from_protected, matches
from consortium.space_search import Found

from .test_shortcuts import listing

WITHOUT_SLASH = (b"invoices1", b"invoices-1", b"/Invoices_1")
MISSPELT = (b"invoice/1", b"invioces/1", b"invoicess/1", b"Invoises/1", b"nvoices/1")


def corrections(prefix: bytes, key: bytes, *, has_private_fields: bool = True) -> list[bytes]:
    """Returns the keys that `key` may stand for if the only space is at `prefix`."""
    # This list cannot read pages, so a request would fail the test.
    spaces = listing([Found(prefix, "change", True, has_private_fields)])
    return [found.meant for found in matches(spaces, key)]


class NearMisses(unittest.TestCase):
    def test_a_missing_slash_or_one_wrong_letter_counts_only_near_private_fields(self) -> None:
        for key in (*WITHOUT_SLASH, *MISSPELT):
            self.assertEqual(corrections(b"invoices/", key), [b"invoices/1"], key)
            self.assertEqual(corrections(b"invoices/", key, has_private_fields=False), [], key)
        self.assertEqual(corrections(b"eu/bills/", b"eu/bils/1/2"), [b"eu/bills/1/2"])
        self.assertEqual(corrections(b"invoices/", b"in_voices/1"), [b"invoices/1"])

    def test_two_wrong_letters_or_one_in_a_short_prefix_make_another_word(self) -> None:
        for key in (b"invoices/1", b"involves/1", b"invoic/1", b"ivnoicse/1", b"invoice"):
            self.assertEqual(corrections(b"invoices/", key), [], key)
        self.assertEqual(corrections(b"tax/", b"fax/1"), [])

    def test_a_wrong_first_letter_does_not_skip_the_search(self) -> None:
        spaces = listing([Found(b"invoices/", "change", False, True)])
        for key in (b"nvoices/1", b"onvoices/1", b"nivoices/1", b"xinvoices/1"):
            self.assertFalse(is_far_from_protected(spaces, key), key)
        self.assertTrue(is_far_from_protected(spaces, b"orders/1"))

    def test_a_record_has_a_public_field_and_another_but_an_update_only_the_other(self) -> None:
        cases = (
            (b'{"status":"due","price":1}', True, True),
            (b'{"price":1}', False, True),
            (b'{"status":"due"}', False, False),
            (b"text", False, False),
        )
        for value, as_put, as_update in cases:
            self.assertEqual(looks_like_record(value, ["status"], is_update=False), as_put, value)
            self.assertEqual(looks_like_record(value, ["status"], is_update=True), as_update, value)
