"""Runs the jobs, and prints their times as a Markdown table."""

import argparse
import json
import shutil
import signal
import sys
import tempfile
from contextlib import ExitStack, closing
from pathlib import Path

from life.machines import Site
from life.postgres import Server

from . import sql
from .desk import Desk
from .interface import CommandLine, Interface
from .jobs import ROWS, Jobs, Sizes
from .ledger import Ledger
from .libraries import JavaScript, Python

GROWTH = 10
#: At ten times these sizes, an agreement is near its limit.
USUAL = Sizes(
    records=300, versions=20, single_writes=5, bulk_writes=50, agreed_records=5, document_kib=1024
)

INTERFACES = {
    "cli": "Command line",
    "desk": "Desk",
    "python": "Python",
    "javascript": "JavaScript",
    "sql": "SQL",
}
FEATURES = list(dict.fromkeys(feature for feature, _, _ in ROWS.values()))
#: These features get a ledger of their own, on which no other job has written.
PROCEDURES = {"closing", "bootstrap", "restore"}

#: The seconds of each row's job.
Times = dict[str, float]


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser("campaign features")
    add = parser.add_argument
    add("--program", type=Path, required=True, help="the program to measure")
    add("--features", nargs="+", choices=FEATURES, default=FEATURES, help="default: all")
    add("--interfaces", nargs="+", choices=INTERFACES, default=[*INTERFACES], help="default: all")
    add("--seed", type=int, default=1, help="the seed of the records (default: 1)")
    for name, size in USUAL._asdict().items():
        option = "--" + name.replace("_", "-")
        add(option, type=int, default=size, metavar="N", help=f"the usual size (default: {size})")
    return parser.parse_args()


def start(name: str, jobs: Jobs, cleanup: ExitStack) -> Interface:
    """Starts an interface, and takes the time if it loads a copy of the records."""
    ledger = jobs.ledger
    match name:
        case "cli":
            return CommandLine(ledger)
        case "python":
            return cleanup.enter_context(closing(Python(ledger)))
        case "javascript":
            return JavaScript(ledger)
        case "desk":
            with jobs.timed("start"):
                return Desk(ledger)
        case _:
            server = Server(ledger.site, "postgres")
            cleanup.callback(server.stop)
            server.create(sql.SETTINGS, wal_segment_mib=16)
            with jobs.timed("start"):
                return sql.Sql(ledger, server)


def measure(interface: str | None, sizes: Sizes, arguments: argparse.Namespace) -> Times:
    """Times an interface on a new ledger, or without one the procedures of operators."""
    root = Path(tempfile.mkdtemp(prefix="features-"))
    print(f"{interface or 'procedures'}, {sizes.records} records: in {root}", file=sys.stderr)
    with ExitStack() as cleanup:
        site = cleanup.enter_context(closing(Site(root, arguments.seed)))
        ledger = Ledger(site, arguments.program.absolute())
        cleanup.callback(ledger.stop)
        jobs = Jobs(ledger, sizes, arguments.features, arguments.seed)
        jobs.found_ledger()
        if interface:
            jobs.use(start(interface, jobs, cleanup))
        else:
            jobs.operate()

    # After a failure, the directory stays, with a transcript of all commands.
    shutil.rmtree(root)
    print(json.dumps(jobs.seconds), file=sys.stderr)
    return jobs.seconds


def measure_all(sizes: Sizes, arguments: argparse.Namespace) -> dict[str, Times]:
    times: dict[str, Times] = {interface: {} for interface in arguments.interfaces}
    if set(arguments.features) - PROCEDURES:
        for interface in times:
            times[interface] |= measure(interface, sizes, arguments)
    if set(arguments.features) & PROCEDURES and "cli" in times:
        times["cli"] |= measure(None, sizes, arguments)
    return times


def cell(row: str, usual: Times, large: Times) -> str:
    if row not in usual:
        return "Not offered"
    return f"{1000 * usual[row]:,.0f} → {1000 * large[row]:,.0f} ({large[row] / usual[row]:.1f})"


def main() -> None:
    arguments = parse_arguments()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    sizes = Sizes(*(getattr(arguments, name) for name in Sizes._fields))
    usual = measure_all(sizes, arguments)
    large = measure_all(Sizes(*(GROWTH * size for size in sizes)), arguments)

    both_sizes = {name: f"{size:,} → {GROWTH * size:,}" for name, size in sizes._asdict().items()}
    headings = ["Job", "Size", *(f"{INTERFACES[name]}, ms (ratio)" for name in usual)]
    print(f"| {' | '.join(headings)} |\n{'|---' * len(headings)}|")
    for row, (feature, job, meaning) in ROWS.items():
        if feature in arguments.features:
            cells = [cell(row, usual[name], large[name]) for name in usual]
            print(f"| {job} | {meaning.format(**both_sizes)} | {' | '.join(cells)} |")


if __name__ == "__main__":
    main()
