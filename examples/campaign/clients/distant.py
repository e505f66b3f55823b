"""Counts the one-way message delays that each client waits for in series, between distant members.

The client is beside a follower. It reaches that member directly, and the others through the same
kind of relay as they reach each other. A latency divided by the delay includes the local work.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from statistics import median

from .ledger import COMMAND_LINE, Call, Ledger, Release, fetch, running_in

CALLS: dict[Call, str] = {"put": "Put", "get": "Get", "absent": "Get of an absent key"}
DELAYS_MIN = {"put": 4, "get": 2, "absent": 2}
"""A write needs a proposal and three rounds of votes, and a read needs a second member."""


@contextmanager
def relays(addresses: list[str], options: argparse.Namespace) -> Iterator[list[str]]:
    """Yields the address of a relay in front of each of the loopback `addresses`."""
    ports = [address.rsplit(":", 1)[1] for address in addresses]
    command = [os.environ["CAMPAIGN_PROGRAM"], "--program", options.program]
    command += ["relay", str(options.round_trip_ms), *ports]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout
        yield [process.stdout.readline().decode().strip() for _ in ports]


@contextmanager
def distant_members(program: str, options: argparse.Namespace) -> Iterator[Ledger]:
    """Runs members that know each other only by the addresses of their relays."""
    with tempfile.TemporaryDirectory() as root:
        with running_in(Path(root), program, options) as ledger:
            members = ledger.members

        with relays([member["p2p"] for member in members], options) as addresses:
            peers = zip(members, addresses, strict=True)
            lines = "".join(f'"{peer["id"]}" = "{address}"\n' for peer, address in peers)
            for member in members:
                # The settings end with the table of peers.
                with Path(member["dir"], "member.toml").open("a") as settings:
                    settings.write(lines)
            with running_in(Path(root), program, options) as ledger:
                yield ledger


def is_follower(url: str) -> bool:
    return bool(json.loads(fetch(f"{url}/v1/status"))["role"] == "follower")


def count_delays(
    release: Release, client: str, call: Call, urls: list[str], options: argparse.Namespace
) -> float:
    delays: list[float] = []
    for _ in range(options.rounds):
        with release.ledger.repeating(release, client, call, urls) as run:
            latencies = run()
        delays += [2000 * seconds / options.round_trip_ms for seconds in latencies]

    if min(delays) < DELAYS_MIN[call]:
        sys.exit(f"the relays were bypassed ({call}, {client}): {min(delays):.1f} message delays")
    return median(delays)


def print_rows(name: str, release: Release, options: argparse.Namespace) -> None:
    release.ledger.write_key(release.program)
    near = next(filter(is_follower, release.ledger.urls))
    others = [url for url in release.ledger.urls if url != near]

    with relays(others, options) as addresses:
        urls = [near, *(f"http://{address}" for address in addresses)]
        for client in ("Python", "JavaScript", COMMAND_LINE):
            cells = [f"{count_delays(release, client, call, urls, options):.1f}" for call in CALLS]
            print(f"| {client} | {name} | {' | '.join(cells)} |", flush=True)


def report(releases: list[Release], options: argparse.Namespace) -> None:
    columns = [f"Message delays of {options.round_trip_ms / 2:g} ms", "Release", *CALLS.values()]
    print(f"| {' | '.join(columns)} |\n{'|---' * len(columns)}|")
    for name, release in zip(("New", "Baseline"), releases, strict=False):
        with distant_members(release.program, options) as ledger:
            print_rows(name, release._replace(ledger=ledger), options)
