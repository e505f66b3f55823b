"""Checks that reading and writing JSON changes no number."""

import copy
import json
import pickle
import unittest
from decimal import Decimal

from consortium.entries import Entry
from consortium.exact_json import compact_json


def entry_of(text: str) -> Entry:
    return Entry(key=b"a", stored_key=b"a", content="value", _value=text.encode())


class ExactJson(unittest.TestCase):
    def test_a_number_is_written_as_it_was_read(self) -> None:
        for kind, numbers in [
            (int, "0 -7 9007199254740993"),
            (float, "0.1 120.0 120.50 5e2 0.00001 -0 -0.0"),
            (Decimal, "90071992547409.93 1.123456789012345678 99999999999999999.99"),
            (Decimal, "9007199254740993.0 1e400 1e-400"),
        ]:
            for number in numbers.split():
                with self.subTest(number):
                    text = f'{{"p":{number},"lines":[{{"q":{number}}}]}}'
                    record = entry_of(text).json()
                    self.assertIsInstance(record["p"], kind)
                    for same in (record, copy.deepcopy(record), pickle.loads(pickle.dumps(record))):
                        self.assertEqual(compact_json(same), text)

    def test_a_calculated_number_has_its_own_digits(self) -> None:
        short, long = entry_of("[120.50,90071992547409.93]").json()
        written = compact_json([short + 1, long + 1, Decimal("1.50")])
        self.assertEqual(written, "[121.5,90071992547410.93,1.50]")

    def test_other_values_are_written_as_by_the_json_module(self) -> None:
        value = {"é\n": (None, True, 0.1, 2**63, '"1.0"'), 1: {}, None: [], False: 1e300}
        expected = json.dumps(value, ensure_ascii=False, separators=(",", ":"))
        self.assertEqual(compact_json(value), expected)

    def test_what_cannot_be_kept_is_refused(self) -> None:
        for text in ("NaN", "[-Infinity]", "1e" + "9" * 30):
            self.assertRaises(ValueError, entry_of(text).json)

        cycle: list[object] = []
        cycle.append(cycle)
        for value in (Decimal("NaN"), Decimal("Infinity"), float("nan"), cycle, {1: "a", "1": "b"}):
            self.assertRaises(ValueError, compact_json, value)
        self.assertRaises(TypeError, compact_json, {(1,): 1})
