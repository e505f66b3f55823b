"""Writes the stored ledgers of format 6, with a given build of the program and release 0.5.0.

    cd tests/compatibility
    export PYTHONPATH=../../clients/python:format_3/script:format_4/script:format_5/script
    python3 format_6/script/write_format_6.py PROGRAM EARLIER_PROGRAM OUTPUT_DIRECTORY

It needs libfaketime, and the dependencies of the Python client with the extra `confidential`. The
format is frozen, so the ledgers in `tests/compatibility` are never written again: their purpose is
to show what release 0.6.0 computes. This script says what they contain.

Each module covers a part of what format 6 computes differently:
- `use_twins`: ids that belong to a name.
- `use_consents`: who can consent to a closing, and take that back.
- `use_editions`: revision 3 of the language, declarations and reserved prefixes.
- `use_erasures`: counts of erasures, and the erasure of private fields.
- `use_totals`: totals, and the guards of acceptances.
- `use_business`: a real rulebook, with private values, disclosures and an import's layout.
- `use_move`: what becomes of the records, erasures and ids that release 0.5.0 has written.
"""

import json
import sys
import tempfile
from pathlib import Path

import use_business
import use_consents
import use_editions
import use_erasures
import use_move
import use_totals
import use_twins
from recorder import Recorder
from write_format_5 import begin


def founded(ledger: Recorder) -> None:
    begin(ledger)
    use_twins.twins(ledger)
    use_consents.consents(ledger)
    use_editions.language(ledger)
    use_erasures.before_edition_2(ledger)
    use_editions.first_rulebook(ledger)
    use_erasures.values(ledger)
    use_erasures.parts(ledger)
    use_erasures.closed_records(ledger)
    use_totals.figures(ledger)
    use_totals.reserved_numbers(ledger)
    use_totals.guards(ledger)
    use_totals.removals(ledger)
    use_business.records(ledger)
    ledger.checkpoint()

    use_business.disclosures(ledger)
    repeated = 'submit --as alice --id open-17 put accounts/17 {"credit":0} -o json'
    ledger.expected["repeated"] = json.loads(ledger.command(repeated))["height"]
    ledger.finish()


def main(program: str, earlier_program: str, output: Path) -> None:
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(temporary).resolve()
        first = Recorder(program, folder / "founded", ["alice", "bob", "carol"], "--format", "6")
        second = Recorder(earlier_program, folder / "upgraded", ["alice", "bob"], "--format", "5")
        try:
            founded(first)
            use_move.upgraded(second, program)
        finally:
            first.stop()
            second.stop()
        first.pack(output / "format-6.tar.xz")
        second.pack(output / "format-6-upgraded.tar.xz")


if __name__ == "__main__":
    if len(sys.argv) != 4:
        sys.exit(__doc__)
    main(str(Path(sys.argv[1]).resolve()), str(Path(sys.argv[2]).resolve()), Path(sys.argv[3]))
