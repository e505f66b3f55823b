"""Proofs with nested nodes, against tests/golden/records-proofs.json. No member runs."""

import json
import os
import unittest
from pathlib import Path
from typing import Any

from consortium import Difference, Entry, ProofError, Value
from consortium.proofs import Header, check_state


def described(entry: Entry) -> str:
    if entry.version is None:
        return f"{entry.key.decode()} not_kept"
    value = "deleted" if entry.value is None else f"={entry.value.decode()}"
    return f"{entry.key.decode()} {entry.version} {value}"


def outcome(case: dict[str, Any]) -> dict[str, Any]:
    """Returns what the proof of `case` shows, in the fields of the vectors."""
    header = Header(b"", 1000, 0, b"", b"", (0, b""), bytes.fromhex(case["root"]), 0, (0, b""), b"")
    proof = {"key": case.get("key", "").encode().hex(), "map": case["proof"]}
    try:
        shown = check_state(proof, header, "records")
    except ProofError:
        return {"rejected": True}
    if isinstance(shown, Value):
        return {"value": None if shown.value is None else shown.value.decode()}

    entries = []
    for item in shown.items:
        versions = [item.before, item.after] if isinstance(item, Difference) else [item]
        entries += [described(version) for version in versions if version]
    start = shown.next.decode() if isinstance(shown.next, bytes) else shown.next
    version = {"next_version": shown.next_version} if shown.next_version else {}
    return {"entries": entries, "next": start} | version


class Vectors(unittest.TestCase):
    def test_each_proof_has_its_stated_outcome(self) -> None:
        for case in json.loads(Path(os.environ["TEST_GOLDEN"], "records-proofs.json").read_text()):
            given = {name: case.pop(name) for name in ("root", "key", "proof") if name in case}
            with self.subTest(case.pop("name")):
                self.assertEqual(outcome(given), case)
