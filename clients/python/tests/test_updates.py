"""The updates of agreements, against tests/golden/records-updates.json."""

import json
import os
import unittest
from pathlib import Path
from typing import Any

from consortium import updates
from consortium.encoding import Reader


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

            r = Reader(bytes.fromhex(vector["bytes"])[1:])
            if name == "propose":
                for _ in range(r.u(8)):
                    r.part()  # The name of a party.
            r.take({"propose": 4, "accept": 32, "update": 0}[name])
            self.assertEqual(updates.read_update(r.part()).sets, sets)
