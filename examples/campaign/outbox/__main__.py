"""Runs one of the two campaigns, and prints its report as JSON."""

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

from .figures import Figures
from .kills import Kills
from .ledger import Ledger


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser("campaign outbox")
    parser.add_argument("--program", type=Path, required=True, help="the program to test")
    parser.set_defaults(seed=1)
    campaigns = parser.add_subparsers(dest="campaign", required=True)
    add = campaigns.add_parser("kills", help="check that each request executes once").add_argument
    add("--faults", type=int, default=200, help="the number of kills and failovers (default: 200)")
    add("--seed", type=int, default=1, help="the seed of all choices (default: 1)")
    add = campaigns.add_parser("figures", help="measure speed and memory").add_argument
    size = "the number of requests and rows (default: 100000). Memory is measured at ten times that"
    add("--size", type=int, default=100_000, help=size)
    return parser.parse_args()


def main() -> int:
    given = parse_arguments()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    os.umask(0o077)
    site = Site(Path(tempfile.mkdtemp(prefix="outbox-")), given.seed)
    print(f"outbox: in {site.root}", file=sys.stderr)
    ledger = Ledger(site, given.program.absolute())
    is_kills = given.campaign == "kills"
    campaign = Kills(ledger, given.faults) if is_kills else Figures(ledger, given.size)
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
    name = f"outbox {given.campaign}"
    print(
        json.dumps({"campaign": name, "facts": campaign.facts, "violations": violations}, indent=2)
    )
    return 1 if violations else 0


if __name__ == "__main__":
    sys.exit(main())
