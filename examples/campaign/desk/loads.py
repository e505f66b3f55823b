"""The loads of the campaign. Each starts with a new ledger, and yields its figures with titles."""

import argparse
import os
import signal
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from copy import copy
from functools import partial
from itertools import count
from statistics import median

from clients.distant import relays

from .business import PRIVATE, PUBLIC, Change, key, put, set_status, set_total
from .callers import measure
from .programs import Desk, Ledger, running_desk, wait_until

Figures = Iterator[tuple[str, float]]

#: A desk may ask its own member to relay a read that has taken 50 ms. That would hide a greater
#: distance, because the members are near each other.
ROUND_TRIP_MS = 40
#: A client checks a partner's readers again after five seconds.
PAUSE_SECONDS = 6
FOLLOWED_RECORDS = 5000


def writes(ledger: Ledger, options: argparse.Namespace) -> Figures:
    ledger.import_records(PRIVATE, range(3))
    numbers = count(3)
    with running_desk(ledger, ledger.urls) as desk:
        for callers in (1, 32):
            kinds: list[tuple[str, str, Callable[[int], Change]]] = [
                ("public", PUBLIC, set_status),
                ("private", PRIVATE, set_total),
            ]
            for kind, space, change in kinds:
                first = next(numbers) + 1
                new = (put(space, number) for number in numbers)
                puts = measure(desk, new, callers, options.seconds)
                written = range(first, first + puts.writes)
                sets = measure(desk, map(change, written), callers, options.seconds)

                for action, cost in (("put", puts), ("`set`", sets)):
                    title = f"A {kind} {action}, {callers} at a time"
                    yield f"{title}: per second", cost.per_second
                    yield f"{title}: median, ms", cost.median_ms
                    yield f"{title}: processor time, ms", cost.processor_ms
                    yield f"{title}: requests", cost.requests


@contextmanager
def distant_desk(ledger: Ledger, options: argparse.Namespace) -> Iterator[Desk]:
    """Runs a desk that reaches its own member directly, and the others through relays."""
    settings = copy(options)
    settings.round_trip_ms = ROUND_TRIP_MS
    with relays(ledger.urls[1:], settings) as addresses:
        urls = [ledger.urls[0], *(f"http://{address}" for address in addresses)]
        with running_desk(ledger, urls) as desk:
            yield desk


def distant(ledger: Ledger, options: argparse.Namespace) -> Figures:
    """The members are near each other, so the round trips are those before a write is sent."""
    ledger.import_records(PRIVATE, range(3))
    for_one_buyer = range(3, 24, 3)
    with distant_desk(ledger, options) as desk:

        def round_trips(changes: list[Change]) -> float:
            trips = measure(desk, changes, 1, 60).median_ms / ROUND_TRIP_MS
            if trips < 1:
                sys.exit(f"the relays were bypassed: a write took {trips:.1f} round trips")
            return trips

        yield "Round trips of a public put", round_trips([put(PUBLIC, n) for n in for_one_buyer])
        yield "Round trips of a private put", round_trips([put(PRIVATE, n) for n in for_one_buyer])
        yield "Round trips of a private `set`", round_trips([set_total(n) for n in for_one_buyer])
        time.sleep(PAUSE_SECONDS)
        yield "Round trips of a private put after a pause", round_trips([put(PRIVATE, 30)])


def following(ledger: Ledger, options: argparse.Namespace) -> Figures:
    """Pauses the desk during an import, because it could otherwise be faster than the import."""
    ledger.import_records(PRIVATE, range(3))
    with distant_desk(ledger, options) as desk:
        os.kill(desk.pid, signal.SIGSTOP)
        try:
            ledger.import_records(PRIVATE, range(3, 3 + FOLLOWED_RECORDS))
        finally:
            os.kill(desk.pid, signal.SIGCONT)

        start = time.monotonic()
        deadline = start + 2 * options.seconds
        last = 2 + FOLLOWED_RECORDS
        wait_until("it follows", lambda: desk.has(PRIVATE, last) or time.monotonic() > deadline)
        followed = desk.list(PRIVATE, "limit=1")["count"] - 3
        rate = followed / (time.monotonic() - start)
        yield f"Private records followed in a second, at {ROUND_TRIP_MS} ms", rate


def page_ms(desk: Desk, query: str) -> float:
    latencies = []
    for _ in range(21):
        start = time.monotonic()
        desk.list(PRIVATE, query)
        latencies.append(time.monotonic() - start)
    return 1000 * median(latencies)


def size(ledger: Ledger, options: argparse.Namespace) -> Figures:
    pages = {
        "The first 50": "limit=50",
        "One key": f"filter=_key:eq:{key(7)}",
        "The 50 largest totals of one buyer": "filter=buyer:eq:bob&sort=-total&limit=50",
    }
    imported = 0
    with running_desk(ledger, ledger.urls) as desk:
        for rows in (options.rows // 10, options.rows):
            ledger.import_records(PRIVATE, range(imported, rows))
            imported = rows
            wait_until("it follows", partial(desk.has, PRIVATE, rows - 1))
            for title, query in pages.items():
                yield f"{title} among {rows:,} private records, ms", page_ms(desk, query)

    start = time.monotonic()
    with running_desk(ledger, ledger.urls):
        yield f"Restart with {imported:,} private records, s", time.monotonic() - start


LOADS = {"writes": writes, "distant": distant, "following": following, "size": size}
