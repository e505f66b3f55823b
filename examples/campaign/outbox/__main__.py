"""Runs the campaign, and prints its report as JSON."""

import argparse
import json
import os
import shutil
import signal
import sys
import tempfile
import traceback
from pathlib import Path

from life.machines import Site

from .kills import Kills
from .ledger import Ledger


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser("campaign outbox")
    add = parser.add_argument
    add("--program", type=Path, required=True, help="the program to test")
    add("--faults", type=int, default=200, help="the number of kills and failovers (default: 200)")
    add("--seed", type=int, default=1, help="the seed of all choices (default: 1)")
    return parser.parse_args()


def main() -> int:
    given = parse_arguments()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    os.umask(0o077)
    site = Site(Path(tempfile.mkdtemp(prefix="outbox-")), given.seed)
    print(f"outbox: in {site.root}", file=sys.stderr)
    ledger = Ledger(site, given.program.absolute())
    campaign = Kills(ledger, given.faults)
    try:
        violations = campaign.run()
    except (Exception, KeyboardInterrupt) as error:
        violations = [str(error) or repr(error)]
        traceback.print_exc()
    finally:
        campaign.close()
        site.close()
    if not violations:
        shutil.rmtree(site.root)
    report = {"campaign": "outbox", "facts": campaign.facts, "violations": violations}
    print(json.dumps(report, indent=2))
    return 1 if violations else 0


if __name__ == "__main__":
    sys.exit(main())
