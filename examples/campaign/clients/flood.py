"""Measures a polite client alone, and beside a `submit -` process at each member.

These processes share one key, and write as fast as they can. The polite client sends one write at a
time to a follower. It is always the new program's `bench`, which adds the least time of its own.
"""

import argparse
import json
import secrets
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from threading import Thread
from typing import IO

from .ledger import VALUE_BYTES, Ledger, Release, running

LINES_PER_WRITE = 100


def feed(pipe: IO[bytes]) -> None:
    """Writes puts of random keys to `pipe` until its reader exits."""
    value = "v" * VALUE_BYTES
    with suppress(BrokenPipeError), pipe:
        while True:
            lines = (f"put flood/{secrets.token_hex(8)} {value}\n" for _ in range(LINES_PER_WRITE))
            pipe.write("".join(lines).encode())


@contextmanager
def flooding(program: str, ledger: Ledger, url: str) -> Iterator[subprocess.Popen[bytes]]:
    command = [program, *ledger.only_at([url]), "submit", "-"]
    with subprocess.Popen(
        command, env=ledger.environment, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL
    ) as process:
        feeder = Thread(target=feed, args=[process.stdin])
        feeder.start()
        try:
            yield process
        finally:
            process.kill()
            feeder.join()


def write_politely(ledger: Ledger, options: argparse.Namespace) -> tuple[float, int, int]:
    """Returns the p99 latency in milliseconds, and how many writes committed and failed."""
    command = [options.program, "bench", "--dir", str(ledger.directory), "-o", "json"]
    command += ["--progress", "none", "--clients", "1", "--submit-to", "follower"]
    command += ["--seconds", str(options.seconds)]
    result = json.loads(subprocess.check_output(command, env=ledger.environment))
    return result["latency_ms"]["p99"], result["committed"], result["failed"]


def measure(program: str, ledger: Ledger, options: argparse.Namespace) -> list[str]:
    # This also creates the key that the processes share.
    ledger.write_key(program)
    alone_ms, _, _ = write_politely(ledger, options)

    regency = max(ledger.statuses("regency"))
    events = ledger.event_count()
    start = time.monotonic()
    with ExitStack() as stack:
        floods = [stack.enter_context(flooding(program, ledger, url)) for url in ledger.urls]
        flooded_ms, committed, failed = write_politely(ledger, options)
        rate = (ledger.event_count() - events) / (time.monotonic() - start)
        if any(process.poll() is not None for process in floods):
            sys.exit(f"`{program} submit -` has ended early")
    changes = max(ledger.statuses("regency")) - regency

    cells = [f"{value:.1f}" for value in (alone_ms, flooded_ms, flooded_ms / alone_ms)]
    return [*cells, f"{committed:,}", str(failed), f"{rate:,.0f}", str(changes)]


def report(releases: list[Release], options: argparse.Namespace) -> None:
    """Prints every round, because a median would hide a rare change of the leader."""
    columns = ["Release", "Polite p99 alone, ms", "Beside the flood, ms", "Ratio"]
    columns += ["Polite writes", "Failed", "All writes per second", "Leader changes"]
    print(f"| {' | '.join(columns)} |\n{'|---' * len(columns)}|")
    for _ in range(options.rounds):
        for name, release in zip(("New", "Baseline"), releases, strict=False):
            with running(release.program, options) as ledger:
                cells = measure(release.program, ledger, options)
            print(f"| {name} | {' | '.join(cells)} |", flush=True)
