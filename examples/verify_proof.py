#!/usr/bin/env python3
"""Checks a proof file against a genesis document, with Python's standard library alone.

The checks are those of the Python client, in clients/python/consortium: proofs.py, records.py and
crypto.py were written from docs/reference/formats.md, for who checks proofs in another language.

    python3 verify_proof.py genesis.json paid.proof

Exit: 0 and what is proved, or 4 and what does not hold.
"""

import dataclasses
import json
import sys
from datetime import datetime
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "clients" / "python"))
from consortium import Genesis, ProofError, Result


def main(genesis_file: str, proof_file: str) -> None:
    try:
        shown = Genesis.load(genesis_file).check(Path(proof_file).read_bytes())
    except (ProofError, ValueError) as error:
        print(f"refused: {error}", file=sys.stderr)
        sys.exit(4)

    def written(value: datetime | bytes) -> str:
        if isinstance(value, datetime):
            return value.isoformat(timespec="microseconds").replace("+00:00", "Z")
        return value.hex() if isinstance(shown, Result) else value.decode(errors="replace")

    told = dataclasses.asdict(shown)
    del told["proof"]
    print(json.dumps(told, indent=2, default=written))


if __name__ == "__main__":
    main(*sys.argv[1:])
