"""Measures a polite client alone, and while another one attaches a file of 100 MiB to a record.

The polite client is that of the load `flood`. It is measured alone both before and after the
upload, so that a change in the machine's speed is visible.
"""

import argparse
import filecmp
import os
import subprocess
import sys
import time

from .flood import write_politely
from .ledger import Ledger, running

FILE_BYTES = 100 << 20
SECONDS = 15
"""The length of each measurement. The pace of an upload makes it last longer than this."""
RULEBOOK = """\
edition = 2

[spaces.bench]
owner = "member-0"
writers = ["everybody"]

[spaces.scans]
owner = "member-0"
fields = { file = "document" }
"""


def measure(ledger: Ledger, options: argparse.Namespace) -> list[str]:
    names = ("rulebook", "file", "copy")
    rulebook, file, copy = (ledger.directory.with_name(name) for name in names)
    rulebook.write_text(RULEBOOK)
    file.write_bytes(os.urandom(FILE_BYTES))
    os.sync()

    def command(member: int, *words: str) -> list[str]:
        return [options.program, *words, "--dir", str(ledger.directory), "--as", f"member-{member}"]

    def run(member: int, *words: str) -> None:
        subprocess.run(
            command(member, *words), env=ledger.environment, capture_output=True, check=True
        )

    for member in (0, 1, 2):
        run(member, "rulebook", "propose", str(rulebook))

    polite = argparse.Namespace(program=options.program, seconds=SECONDS)
    before_ms, _, _ = write_politely(ledger, polite)

    start = time.monotonic()
    attach = command(0, "submit", "put", "scans/1", "{}", "--attach", f"file={file}")
    with subprocess.Popen(attach, env=ledger.environment, stdout=subprocess.DEVNULL) as upload:
        beside_ms, committed, failed = write_politely(ledger, polite)
    upload_seconds = time.monotonic() - start
    if upload.returncode:
        sys.exit("the upload has failed")
    after_ms, _, _ = write_politely(ledger, polite)

    start = time.monotonic()
    run(0, "file", "get", "scans/1", "--out", str(copy))
    download_seconds = time.monotonic() - start
    if not filecmp.cmp(file, copy, shallow=False):
        sys.exit("the downloaded file differs")

    ratio = beside_ms / min(before_ms, after_ms)
    figures = (before_ms, after_ms, beside_ms, ratio, upload_seconds, download_seconds)
    return [*(f"{figure:.1f}" for figure in figures), f"{committed:,}", str(failed)]


def report(options: argparse.Namespace) -> None:
    """Prints every round. The ratio is that to the better of the two measurements alone."""
    columns = ["Polite p99 before, ms", "Afterwards, ms", "Beside the upload, ms", "Ratio"]
    columns += ["Upload, s", "Download, s", "Polite writes", "Failed"]
    print(f"| {' | '.join(columns)} |\n{'|---' * len(columns)}|")
    for _ in range(options.rounds):
        with running(options.program, options) as ledger:
            print(f"| {' | '.join(measure(ledger, options))} |", flush=True)
