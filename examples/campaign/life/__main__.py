"""Runs one life, and prints its report as JSON."""

import argparse
import json
import os
import shlex
import shutil
import signal
import sys
import tempfile
import time
import traceback
from collections.abc import Iterator
from dataclasses import asdict, dataclass, field
from itertools import islice
from pathlib import Path

from . import manual
from .business import features_of, run_day
from .expect import require
from .founding import found
from .machines import Site
from .steps import STEPS, draw, is_possible
from .world import Life, Options

STEPS_DEFAULT = 50


@dataclass
class Facts:
    seed: int
    #: If the life has failed, it did so in the last of these steps.
    steps: list[str] = field(default_factory=list)
    #: The steps after which no member was a founder of the ledger, or of its current successor.
    steps_without_founders: int = 0
    days: int = 0
    seconds: int = 0
    cpu_seconds: int = 0


def parse_arguments() -> argparse.Namespace:
    def path(text: str) -> Path:
        return Path(text).absolute()

    parser = argparse.ArgumentParser("campaign life", epilog=f"steps: {', '.join(STEPS)}")
    add = parser.add_argument
    add("--program", type=path, required=True, metavar="FILE", help="the program to test")
    add("--seed", type=int, default=1, metavar="N", help="the seed of all choices (default: 1)")
    steps = f"the number of steps (default: {STEPS_DEFAULT})"
    add("--steps", type=int, default=STEPS_DEFAULT, metavar="N", help=steps)
    add("--only", nargs="*", choices=STEPS, metavar="STEP", help="take these steps, in this order")
    add("--without", nargs="+", choices=STEPS, default=[], metavar="STEP", help="never draw these")
    add("--rulebook", action="store_true", help="keep a rulebook with private fields, and desks")
    old = "the previous release, which founds the ledger and runs one member (implies --rulebook)"
    add("--old", type=path, metavar="FILE", help=old)
    add("--archive", metavar="URL", help="an object store for the archive (default: a directory)")
    interrupt = "how often a procedure's command is killed and then repeated (default: 20)"
    add("--interrupt", type=int, default=20, metavar="PERCENT", help=interrupt)
    return parser.parse_args()


def live(life: Life, steps: Iterator[str], count: int, facts: Facts) -> None:
    manual.require_all_used()
    life.features = features_of(life)
    found(life)
    run_day(life)
    for name in steps:
        facts.steps.append(name)
        title = f"seed {facts.seed}, step {len(facts.steps)}: {name}"
        print(time.strftime("%T"), title, file=sys.stderr)
        life.site.note(f"=== {title}")
        if not is_possible(life, name):
            raise ValueError(f"the step '{name}' is not possible at this point")
        STEPS[name].take(life)
        life.site.note("=== the business continues")
        life.is_thorough |= len(facts.steps) == count
        run_day(life)
        facts.steps_without_founders += not any(it.is_founder for it in life.companies)
    for feature in life.features:
        feature.audit()


def main() -> int:
    given = parse_arguments()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    os.umask(0o077)
    site = Site(Path(tempfile.mkdtemp(prefix=f"life-{given.seed}-")), given.seed)
    # In the format of the previous release, only a rulebook makes an erasure final.
    has_rulebook = given.rulebook or bool(given.old)
    options = Options(
        given.seed, given.program, given.old, given.archive, given.interrupt, has_rulebook
    )
    life = Life(site, options)
    drawn = islice(draw(life, given.without), given.steps)
    facts, violations, started = Facts(given.seed), [], time.monotonic()
    print(f"life: in {site.root}", file=sys.stderr)
    try:
        if given.only is None:
            live(life, drawn, given.steps, facts)
        else:
            live(life, iter(given.only), len(given.only), facts)
        is_whole = given.only is None and not given.without and given.steps >= STEPS_DEFAULT
        if is_whole and life.options.favours_departures:
            require(facts.steps_without_founders, "the ledger never outlived its founders")
    except (Exception, KeyboardInterrupt) as error:
        violations.append(str(error) or repr(error))
        traceback.print_exc()
        print(f"the commands are in {site.root}/transcript", file=sys.stderr)
        print(f"to repeat: campaign life {shlex.join(sys.argv[1:])}", file=sys.stderr)
    finally:
        for feature in life.features:
            feature.close()
        site.close()
    if not violations:
        shutil.rmtree(site.root)
    facts.days, facts.seconds = site.days_ahead, round(time.monotonic() - started)
    facts.cpu_seconds = round(sum(os.times()[:4]))
    print(json.dumps({"campaign": "life", "facts": asdict(facts), "violations": violations}))
    return 1 if violations else 0


if __name__ == "__main__":
    sys.exit(main())
