"""Writes the stored ledgers of format 5 with a given build of the program.

    cd tests/compatibility
    export PYTHONPATH=../../clients/python:format_3/script:format_4/script
    python3 format_5/script/write_format_5.py PROGRAM OUTPUT_DIRECTORY

It needs libfaketime, and the dependencies of the Python client with the extra `confidential`. The
format is frozen, so the ledgers in `tests/compatibility` are never written again: their purpose is
to show what release 0.5.0 computes. This script says what they contain.

Each module covers a part of what format 5 computes differently:
- `use_updates`: updates, agreements on them, titles and people.
- `use_requests`: requests for closings, cancellations, and the times of dropped keys.
- `use_rulebooks`: rulebooks and unused spaces.
- `use_fields`: field spaces, and the records of a real rulebook.
- `use_names`: replaced keys.
- `use_switch`: what becomes of the closings, agreements, spaces and ids of format 4, the
  lifetimes of ids, requests and proposed rulebooks, and the number of clients.
- `use_checkpoints`: the schedule of a large state's snapshots.
"""

import json
import sys
import tempfile
from pathlib import Path

import use_fields
import use_names
import use_requests
import use_rulebooks
import use_switch
import use_updates
from recorder import CREATED, DONE, Recorder, put
from use_upgrade import ShortLived


def begin(ledger: Recorder) -> None:
    """Starts the ledger, and writes the proofs that every stored ledger has."""
    ledger.start()
    ledger.name_client("bob", "shop")
    for member in ledger.members:
        ledger.command(f"reading-key announce --as {member}")
    written = ledger.do("alice", put("greeting", "hello"), DONE, CREATED)
    ledger.save_proof("submit.proof", written.proof, "hello")
    ledger.save_proof("get.proof", ledger.client.get("greeting").proof, "hello")
    ledger.save_proof("absent.proof", ledger.client.get("nothing").proof)


def founded(ledger: Recorder) -> None:
    begin(ledger)
    use_updates.new_values(ledger)
    use_updates.rights(ledger)
    use_updates.agreements(ledger)
    use_updates.people(ledger)
    use_requests.requests(ledger)
    use_requests.cancellations(ledger)
    use_requests.write_times(ledger)
    use_rulebooks.unused_spaces(ledger)
    use_rulebooks.consent(ledger)
    use_rulebooks.secrets(ledger)
    use_fields.field_spaces(ledger)
    use_fields.records(ledger)
    use_names.replaced_keys(ledger)

    # These are unfinished both in the checkpoint and in the last block, as are a request for
    # closing `years/2023/` and the closing of `frozen/`.
    use_updates.leave_proposed(ledger)
    proposal = use_rulebooks.Proposal(
        ledger, "dave", 6, [], required="dave", affected="alice bob carol"
    )
    ledger.expected["open_rulebook"] = proposal.id.hex()
    ledger.checkpoint()

    ledger.expected["repeated"] = json.loads(
        ledger.command("submit --key shop --id sale-17 put sale 17 -o json")
    )["height"]
    ledger.finish()


def main(program: str, output: Path) -> None:
    with tempfile.TemporaryDirectory() as temporary:
        folder, members = Path(temporary).resolve(), ["alice", "bob", "carol", "dave"]
        first = Recorder(program, folder / "founded", members, "--format", "5")
        second = ShortLived(program, folder / "upgraded", members[:2], "--format", "4")
        try:
            founded(first)
            use_switch.upgraded(second)
        finally:
            first.stop()
            second.stop()
        first.pack(output / "format-5.tar.xz")
        second.pack(output / "format-5-upgraded.tar.xz")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(str(Path(sys.argv[1]).resolve()), Path(sys.argv[2]))
