"""Updates and their effect on records, against tests/golden/records-updates.json."""

import json
import os
import unittest
from pathlib import Path
from typing import Any

from consortium import Refused, updates
from consortium.fields import Patch


def vectors(section: str) -> Any:
    path = Path(os.environ["TEST_GOLDEN"], "records-updates.json")
    return json.loads(path.read_text(encoding="utf-8"))[section]


def field_set_of(written: Any) -> updates.FieldSet:
    decode = bytes.fromhex if written.get("encoding") == "hex" else str.encode
    keys = tuple(map(decode, written["keys"]))
    return updates.FieldSet(keys, written["fields"], written.get("expected", "{}"))


class Vectors(unittest.TestCase):
    def test_operations_are_decoded(self) -> None:
        for vector in vectors("operations"):
            [(name, body)] = vector["json"].items()
            sets = tuple(map(field_set_of, body.get("update", body)["set"]))

            decoded = updates.decode(bytes.fromhex(vector["bytes"]))

            assert decoded is not None
            self.assertEqual((decoded.name, decoded.update.sets), (name, sets))

    def test_records_change_as_on_a_member(self) -> None:
        for vector in vectors("records"):
            patch = Patch(vector["fields"], vector["expected"])
            record = None if vector["record"] is None else vector["record"].encode()

            if "changed" in vector:
                self.assertEqual(patch.apply(record).decode(), vector["changed"])
                continue
            with self.assertRaises(Refused) as refusal:
                patch.apply(record)
            self.assertIn(vector["error"], str(refusal.exception))
