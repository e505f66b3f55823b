"""Measures verified puts, events and reads of the Python and JavaScript clients, `tail` and `get`.

Each load runs in a new process against four members. Besides the rate, the table shows the client's
processor time and its requests for each operation, which vary less on a busy machine. Reads have
a table of their own, with their latency and their cost to the members. The load `distant` counts
message delays between distant members, and `flood` and `upload` measure a client beside bulk
writers and beside a large document.
"""

import argparse
import sys
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from statistics import median

from . import distant, flood, upload
from .ledger import CLIENTS, COMMAND_LINE, Ledger, Reads, ReadSample, Release, Sample, running

LOADS = {
    "one": "Puts, one at a time",
    "concurrent": "Concurrent puts",
    "grouped": "Concurrent puts, with `grouping`",
    "events": "Events",
    "tail": "`tail -o csv`",
}
READS = [
    Reads("All addresses"),
    Reads("One address", addresses=1),
    Reads("Beside a writer", ("Python",), has_writer=True),
    Reads("One member paused", ("Python",), has_paused_member=True),
]


def print_row(title: str, client: str, versions: list[Callable[[], Sample]], rounds: int) -> None:
    """Measures the versions in turn, so that a change in the machine's speed affects them alike."""
    samples = zip(*([measure() for measure in versions] for _ in range(rounds)), strict=True)
    medians = [Sample(*map(median, zip(*it, strict=True))) for it in samples]
    cells = [f"{it.rate:,.0f} | {it.processor_us:,.0f} | {it.requests:.3f}" for it in medians]
    cells += [f"{medians[0].rate / it.rate:.1f}" for it in medians[1:]]
    print(f"| {title} | {client} | {' | '.join(cells)} |", flush=True)


def write_events(ledger: Ledger) -> range:
    """Fills the ledger for a while, and returns the events that all its readers then follow."""
    first = ledger.event_count()
    ledger.measure(CLIENTS, "Python", "concurrent", range(0))
    return range(first, ledger.event_count())


def report(releases: list[Release], options: argparse.Namespace) -> None:
    columns = ["Load", "Client", "Per second", "Processor time, µs", "Requests"]
    if len(releases) > 1:
        columns += [*(f"Baseline: {it.lower()}" for it in columns[2:]), "Ratio of rates"]
    print(f"| {' | '.join(columns)} |\n{'|---' * len(columns)}|")
    events = {it.ledger: range(0) for it in releases}
    for load in (it for it in LOADS if it in options.loads):
        if load in ("events", "tail"):
            events = {ledger: it or write_events(ledger) for ledger, it in events.items()}
        if load == "tail":
            versions = [partial(it.ledger.tail, it.program, events[it.ledger]) for it in releases]
            print_row(LOADS[load], COMMAND_LINE, [*versions], options.rounds)
            continue
        for language in ("Python", "JavaScript"):
            versions = [
                partial(it.ledger.measure, it.clients, language, load, events[it.ledger])
                for it in releases
            ]
            print_row(LOADS[load], language, [*versions], options.rounds)


def read_cells(samples: list[ReadSample], reads: Reads) -> list[str]:
    """Pools the rounds of one release, so that a rare slow read or block is not lost."""
    latencies = [seconds for sample in samples for seconds in sample.latencies]
    count = len(latencies)
    cells = [f"{count:,}", f"{1e3 * median(latencies):.2f}", f"{1e3 * max(latencies):.1f}"]
    if reads.has_writer:
        # The members' counters cannot tell the writer's share from the reader's.
        return [*cells, "-", "-", "-"]
    requests = sum(sample.work.requests for sample in samples) / count
    blocks = sum(sample.work.blocks for sample in samples)
    processor_us = 1e6 * sum(sample.work.processor_seconds for sample in samples) / count
    return [*cells, f"{requests:.2f}", str(blocks), f"{processor_us:,.0f}"]


def print_read_rows(releases: list[Release], client: str, reads: Reads, rounds: int) -> None:
    """Measures the releases in turn."""
    samples: list[list[ReadSample]] = [[] for _ in releases]
    for _ in range(rounds):
        for release, taken in zip(releases, samples, strict=True):
            taken.append(release.ledger.read(release, client, reads))
    for name, taken in zip(("New", "Baseline"), samples, strict=False):
        cells = [reads.title, client, name, *read_cells(taken, reads)]
        print(f"| {' | '.join(cells)} |", flush=True)


def report_reads(releases: list[Release], rounds: int) -> None:
    for release in releases:
        release.ledger.write_key(release.program)
    columns = ["Reads of one key", "Client", "Release", "Reads", "Median, ms", "Slowest, ms"]
    columns += ["Requests per read", "Blocks made", "Members' processor time per read, µs"]
    print(f"| {' | '.join(columns)} |\n{'|---' * len(columns)}|")
    for reads in READS:
        for client in reads.clients:
            print_read_rows(releases, client, reads, rounds)


def main() -> None:
    parser = argparse.ArgumentParser("campaign clients", description=__doc__)
    parser.add_argument("--program", required=True, help="the consortium program")
    parser.add_argument("--python", default=sys.executable, help="has blake3 and cryptography")
    parser.add_argument("--baseline", type=Path, help="the directory clients/ of another release")
    parser.add_argument("--baseline-program", help="runs a second ledger for the baseline")
    loads = [*LOADS, "reads", "flood", "upload", "distant"]
    parser.add_argument("--loads", nargs="+", choices=loads, default=loads)
    parser.add_argument("--seconds", type=float, default=5, help="the duration of each load")
    parser.add_argument("--rounds", type=int, default=3, help="how often each load runs")
    parser.add_argument("--round-trip-ms", type=int, default=80, help="for the load `distant`")
    options = parser.parse_args()
    with ExitStack() as ledgers:
        ledger = ledgers.enter_context(running(options.program, options))
        releases = [Release(CLIENTS, options.program, ledger)]
        if options.baseline_program:
            ledger = ledgers.enter_context(running(options.baseline_program, options))
        if options.baseline or options.baseline_program:
            clients = (options.baseline or CLIENTS).resolve()
            releases.append(Release(clients, options.baseline_program or options.program, ledger))
        if any(load in LOADS for load in options.loads):
            report(releases, options)
            print()
        if "reads" in options.loads:
            report_reads(releases, options.rounds)
            print()
        if "flood" in options.loads:
            flood.report(releases, options)
            print()
        if "upload" in options.loads:
            upload.report(options)
            print()
        if "distant" in options.loads:
            distant.report(releases, options)


if __name__ == "__main__":
    main()
