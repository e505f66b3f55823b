"""Writes the stored ledgers of format 7, with a build of PROGRAM and the EARLIER release 0.6.0.

    export PYTHONPATH=clients/python
    unshare --uts --mount sh -c 'hostname example && mount -t tmpfs tmpfs /srv &&
        python3 tests/compatibility/format_7/script/write_format_7.py PROGRAM EARLIER OUTPUT'

The blocks record the host and the directory of each book, so the script gets a host name and a
`/srv` of its own.

It needs libfaketime, and the dependencies of the Python verifier. The format is frozen, so the
ledgers in `tests/compatibility` are never written again: their purpose is to show what release
0.7.0 computes. This script says what they contain.

Each module covers a part of what format 7 computes differently:
- `use_spaces`: values that need a space, final erasures, and removals without a rulebook.
- `use_register`: partners, earned votes, shared signatures, and the ids of a replaced key.
- `use_closings`: consents to exact contents, and the batches of their examination.
- `use_rulebook`: governed spaces, assigned numbers, cells, protections, pins and proofs.
- `use_move`: what becomes of the state, the book and the ids that release 0.6.0 has written.
"""

import sys
from pathlib import Path

import use_closings
import use_move
import use_register
import use_rulebook
import use_spaces
from recorder import Recorder


def founded(ledger: Recorder) -> None:
    use_spaces.begin(ledger)
    use_spaces.required_spaces(ledger)
    use_spaces.final_erasures(ledger)
    use_spaces.removals(ledger)

    use_register.partners(ledger)
    use_register.a_partner_earns_a_vote(ledger)
    use_register.a_newcomer_has_no_vote(ledger)
    use_register.admit(ledger, "haulier")
    use_register.open_requests(ledger)
    use_spaces.companies_in_rules(ledger)
    use_register.shared_signatures(ledger)
    use_register.write_with_id(ledger)
    use_register.replaced_key(ledger)
    ledger.checkpoint()

    use_closings.consents(ledger)
    use_closings.batches(ledger)
    use_rulebook.first_rulebook(ledger)
    use_rulebook.numbers_and_cells(ledger)
    use_rulebook.protections(ledger)
    use_closings.leave_requests(ledger)
    ledger.checkpoint()

    use_rulebook.agreement_with_a_partner(ledger)
    use_rulebook.proofs(ledger)
    ledger.finish()


def main(program: str, earlier_program: str, output: Path) -> None:
    first = Recorder(program, Path("/srv/founded"))
    second = Recorder(earlier_program, Path("/srv/upgraded"))
    try:
        founded(first)
        use_move.upgraded(second, program)
    finally:
        first.stop()
        second.stop()

    first.pack(output / "format-7.tar.xz")
    second.pack(output / "format-7-upgraded.tar.xz")


if __name__ == "__main__":
    if len(sys.argv) != 4:
        sys.exit(__doc__)
    main(str(Path(sys.argv[1]).resolve()), str(Path(sys.argv[2]).resolve()), Path(sys.argv[3]))
