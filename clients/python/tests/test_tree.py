"""Proofs with nested nodes or a shared signature, against tests/golden. No member runs."""

import json
import os
import unittest
from pathlib import Path
from typing import Any

from consortium import (
    ClosingRequest,
    Difference,
    Entry,
    Erasure,
    Genesis,
    Page,
    ProofError,
    Result,
    Stamp,
    Value,
)
from consortium.crypto import digest
from consortium.encoding import Reader, part, time_of, u
from consortium.proofs import Header, check_state, signed_hash
from consortium.tree import LEAF_NODE, WHOLE_ROW, NestedNodes

STAMP = Stamp(7, time_of(70), "11" * 32, "alice")
STORED_STAMP = u(64, 7, 70) + bytes.fromhex(STAMP.client) + part("alice", 8)


def described(entry: Entry) -> str:
    if entry.version is None:
        return f"{entry.key.decode()} not_kept"
    value = "deleted" if entry.value is None else f"={entry.value.decode()}"
    return f"{entry.key.decode()} {entry.version} {value}"


def vectors() -> Any:
    return json.loads(Path(os.environ["TEST_GOLDEN"], "records-proofs.json").read_text())


def checked(case: dict[str, Any]) -> Value | Page[Any]:
    header = Header(b"", 1000, 0, b"", b"", (0, b""), bytes.fromhex(case["root"]), 0, (0, b""), b"")
    proof = {"key": case.get("key", "").encode().hex(), "map": case["proof"]}
    return check_state(proof, header, "records")


def outcome(case: dict[str, Any]) -> dict[str, Any]:
    """Returns what the proof of `case` shows, in the fields of the vectors."""
    try:
        shown = checked(case)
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
        for case in vectors():
            given = {name: case.pop(name) for name in ("root", "key", "proof") if name in case}
            with self.subTest(case.pop("name")):
                self.assertEqual(outcome(given), case)

    def test_only_a_page_that_is_hashed_whole_shows_the_values_of_neighbours(self) -> None:
        cases = {case["name"]: case for case in vectors()}
        for name, has_neighbours in (
            ("a value in a page that is hashed whole", True),
            ("a diff has no unchanged value", False),
        ):
            as_query = {"key": "", "proof": "03" + cases[name]["proof"][2:]}
            page = checked(cases[name] | as_query)
            assert isinstance(page, Page)
            self.assertEqual(page.has_neighbours, has_neighbours, name)


class Closings(unittest.TestCase):
    def page(self, tag: int, prefix: str, limit: int, rows: dict[str, bytes]) -> Page[Any]:
        """Verifies the proof of a query in a state whose tree is one leaf with `rows`."""
        leaf = u(8, LEAF_NODE) + u(16, len(rows))
        for key, body in rows.items():
            leaf += u(8, WHOLE_ROW) + part(key, 16) + part(body, 16) + part("")
        root = digest("map", b"state\0" + NestedNodes(Reader(leaf)).root)

        query = u(8, tag) + part(prefix) + part("") + u(16, limit)
        proof = b"\3" + digest("map", b"\7" + query) + part(query) + part("") + leaf
        page = checked({"root": root.hex(), "proof": proof.hex()})
        assert isinstance(page, Page)
        return page

    def test_erasures_are_listed_in_pages(self) -> None:
        def row(version: int) -> bytes:
            return part("alice", 8) + u(64, 200, version) + STORED_STAMP

        rows = {"qa/1": row(3), "qa/2": row(2**64 - 1), "qa/3": row(1), "qb/1": row(1)}
        page = self.page(0x2C, "a/", 2, rows)
        self.assertEqual(page.items, (Erasure(b"a/1", 3, STAMP), Erasure(b"a/2", None, STAMP)))
        self.assertEqual((page.query.name, page.next), ("erasures", b"a/3"))
        with self.assertRaises(ProofError):
            self.page(0x2C, "a/", 2, {"qa/1": row(3) + b"\0"})

    def test_a_request_names_its_contents_once_they_are_examined(self) -> None:
        names = u(16, 1) + part("alice", 8) + u(16, 2) + part("bob", 8) + part("carol", 8)
        body = STORED_STAMP + part("alice", 8) + u(64, 900) + names
        examined = bytes(32) + u(64, 5)
        for rest, contents in (
            (b"", None),
            (examined + part("ea/7"), None),
            (examined + part(""), "00" * 32),
        ):
            parties = ("alice",), ("bob", "carol")
            request = ClosingRequest(b"a/", STAMP, time_of(900), *parties, contents)
            for prefix in ("", "a/7"):
                page = self.page(0x2D, prefix, 100, {"ba/": body + rest})
                self.assertEqual((page.items, page.next), ((request,), None))


class SharedSignature(unittest.TestCase):
    def test_its_proof_holds_and_shows_no_other_transaction(self) -> None:
        golden = Path(os.environ["TEST_GOLDEN"])
        genesis = Genesis.load(golden / "proof-genesis.json")
        file = (golden / "shared-signature.proof.json").read_text()
        proved = genesis.check(file)
        assert isinstance(proved, Result)
        self.assertEqual((proved.operation, proved.neighbours), (b"put b 2", 0))

        signed = json.loads(file)["group"]
        with self.assertRaisesRegex(ProofError, "signature is invalid"):
            genesis.check(file.replace(signed["signature"], "00" * 64))
        group = bytes.fromhex(signed["bytes"])
        for malformed in (group[:-1], group[:-96], group + bytes(192)):
            with self.assertRaisesRegex(ProofError, "malformed"):
                signed_hash(malformed)
