#!/usr/bin/env python3
"""Verifies a proof file against a genesis document.

    pip install blake3 cryptography
    python3 verify_proof.py genesis.json paid.proof

If the proof is valid, this prints what it proves and exits with 0, or with 1 if it proves that a
transaction was rejected. Otherwise it prints the reason and exits with 4. Unlike
`consortium verify`, it accepts any formatting of the JSON, so that you can save a proof from an
HTTP response with your own JSON library.

The checks are those of the Python client in clients/python/consortium. Its modules proofs.py,
proof_file.py, records.py, tree.py and crypto.py follow docs/reference/formats.md, and are a good
starting point for a verifier in another language.
"""

import dataclasses
import json
import sys
from datetime import datetime
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "clients" / "python"))
from consortium import Disclosed, Genesis, Page, Pages, ProofError, Result, Value
from consortium.encoding import parse_json
from consortium.proof_file import DISCLOSURE, PAGES


def main(genesis_file: str, proof_file: str) -> None:
    try:
        genesis, proof = Genesis.load(genesis_file), parse_json(Path(proof_file).read_bytes())
        kind = proof.get("proof") if isinstance(proof, dict) else None
        shown: Disclosed | Pages | Result | Value | Page[object]
        if kind == DISCLOSURE:
            shown = genesis.check_disclosure(proof)
        elif kind == PAGES:
            shown = genesis.check_pages(proof)
        else:
            shown = genesis.check(proof)
        attachment = genesis.check_attachment(proof) if "attachment" in proof else None
    except (ProofError, ValueError) as error:
        print(f"refused: {error}", file=sys.stderr)
        sys.exit(4)

    def written(value: datetime | bytes) -> str:
        if isinstance(value, datetime):
            return value.isoformat(timespec="microseconds").replace("+00:00", "Z")
        return value.hex() if isinstance(shown, Result) else value.decode(errors="replace")

    def without_proofs(fields: list[tuple[str, object]]) -> dict[str, object]:
        return {name: value for name, value in fields if name not in ("proof", "file")}

    told = dataclasses.asdict(shown, dict_factory=without_proofs)
    if isinstance(shown, Disclosed):
        told["name_claimed"] = shown.is_name_claimed
    if attachment:
        told["attachment"] = dataclasses.asdict(attachment)
    print(json.dumps(told, indent=2, default=written))

    if isinstance(shown, Result) and shown.code != 0:
        sys.exit(f"rejected: the transaction changed nothing ({shown.code_name})")


if __name__ == "__main__":
    main(*sys.argv[1:])
