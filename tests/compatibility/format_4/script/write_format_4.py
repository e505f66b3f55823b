"""Writes the stored ledgers of format 4 with a given build of the program.

    export PYTHONPATH=clients/python:tests/compatibility/format_3/script
    python3 tests/compatibility/format_4/script/write_format_4.py PROGRAM OUTPUT_DIRECTORY

It needs libfaketime, and the dependencies of the Python client with the extra `confidential`. The
ledgers in `tests/compatibility` are never written again, because their purpose is to show what the
release that froze the format did. This script says what they contain.

Each module covers a part of what format 4 computes differently:
- `use_closings`: closings, and the erasures under them.
- `use_secrets`: signed readers and erasable secrets.
- `use_numbers`: size classes, version numbers and the spaces of an agreement.
- `use_revision_2`: the additions to the language of rules.
- `use_register`: limits of clients, invitations with an address and the audit trail.
- `use_upgrade`: what becomes of the rules, agreements, ballots and deletion markers of format 3,
  the lifetimes of ids and ballots, and the allowance of views.
"""

import json
import sys
import tempfile
from pathlib import Path

import use_closings
import use_numbers
import use_register
import use_revision_2
import use_rules
import use_secrets
import use_spaces
import use_upgrade
from recorder import Recorder


def founded(ledger: Recorder) -> None:
    ledger.start()
    ledger.name_client("bob", "shop")
    repeats_format_3(ledger)
    use_secrets.values(ledger)
    use_secrets.reading_keys(ledger)
    use_secrets.erasable_spaces(ledger)
    use_numbers.size_classes(ledger)
    use_numbers.version_numbers(ledger)
    use_numbers.spaces_of_agreements(ledger)
    use_revision_2.language(ledger)
    use_revision_2.transactions(ledger)
    use_revision_2.erasure(ledger)
    use_closings.phases(ledger)
    use_closings.owners_and_votes(ledger)
    use_closings.erasures(ledger)
    use_secrets.removal_of_an_account(ledger)
    use_register.limits(ledger)
    use_register.limits_in_agreements(ledger)
    use_register.addresses(ledger)
    use_spaces.a_member_comes_and_goes(ledger)

    # These are unfinished both in the checkpoint and in the last block.
    use_closings.leave_waiting(ledger)
    use_secrets.leave_proposed(ledger)
    use_register.leave_open(ledger)
    ledger.checkpoint()

    ledger.expected["repeated"] = json.loads(
        ledger.command("submit --key shop --id order-17 put orders/17 ordered -o json")
    )["height"]
    ledger.reads("get orders/17", "ordered")
    ledger.finish()


def repeats_format_3(ledger: Recorder) -> None:
    """Repeats the older operations, which have the same results but write further rows."""
    use_spaces.entries(ledger)
    use_spaces.spaces(ledger)
    use_spaces.forgettable_values(ledger)
    use_spaces.removals(ledger)
    use_rules.changes_within_a_block(ledger)
    use_rules.agreements(ledger)
    # Each of these would cost the tests a process, and those of format 3 already run them.
    ledger.expected["reads"].clear()
    for name in ledger.expected["proofs"].keys() - {"submit.proof", "get.proof", "absent.proof"}:
        (ledger.folder / name).unlink()
    ledger.expected["proofs"].clear()


def main(program: str, output: Path) -> None:
    with tempfile.TemporaryDirectory() as temporary:
        folder, members = Path(temporary).resolve(), ["alice", "bob", "carol", "dave"]
        first = Recorder(program, folder / "founded", members, "--format", "4")
        second = use_upgrade.ShortLived(program, folder / "upgraded", members[:2], "--format", "3")
        try:
            founded(first)
            use_upgrade.upgraded(second)
        finally:
            first.stop()
            second.stop()
        first.pack(output / "format-4.tar.xz")
        second.pack(output / "format-4-upgraded.tar.xz")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(str(Path(sys.argv[1]).resolve()), Path(sys.argv[2]))
