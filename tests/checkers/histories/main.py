"""Records the operations of concurrent clients on a ledger with faults, and has them judged."""

import argparse
import random
import shutil
import signal
import sys
import tempfile
from collections import Counter
from pathlib import Path

from cluster import Cluster, until
from history import Record, stale_reads, to_json, verdict, with_stale_read, with_torn_transaction
from phases import Phases
from workload import ROLES, Workload

COMPLETED_MIN = {
    ("put", "done"): 20,
    ("cas", "done"): 10,
    ("cas", "unmet"): 5,
    ("transact", "done"): 10,
    ("transact", "unmet"): 5,
    ("get", "done"): 100,
    ("list", "done"): 50,
}
EACH_CLIENT_MIN = 20
"""A client that refused every read would otherwise pass."""


def has_enough(workload: Workload) -> bool:
    workload.check()
    completed = [record for record in workload.history if record.outcome != "unknown"]
    kinds = Counter[tuple[str, str]]((record.kind, record.outcome) for record in completed)
    clients = Counter(record.client for record in completed)
    has_kinds = all(kinds[kind] >= least for kind, least in COMPLETED_MIN.items())
    return has_kinds and all(clients[number] >= EACH_CLIENT_MIN for number in range(len(ROLES)))


def record_history(program: Path, directory: Path, members: int, seed: int) -> list[Record]:
    cluster = Cluster(program, directory, members)
    workload = Workload(cluster, seed)
    try:
        for member in cluster.members:
            member.start()
        workload.start()
        Phases(cluster, workload, seed).run()

        workload.phase = "end"
        until("enough operations of each kind have completed", lambda: has_enough(workload))
        workload.stop()
    finally:
        cluster.stop()
        (directory / "history.json").write_text(to_json(workload.history))
        summarise(workload)
    return workload.history


def summarise(workload: Workload) -> None:
    kinds = Counter(f"{record.kind} {record.outcome}" for record in workload.history)
    print(", ".join(f"{count} {kind}" for kind, count in sorted(kinds.items())))

    clients = Counter(record.client for record in workload.history)
    for number, role in enumerate(ROLES):
        unjudged = f"{workload.unjudged[role]} failed reads"
        print(f"{role}: {clients[number]} operations, and {unjudged}")
    print(f"{workload.cluster.front.told.total()} responses were lies")


def check(judge: Path, history: list[Record], directory: Path) -> None:
    found = verdict(judge, history)
    if found == "Illegal":
        verdict(judge, history, directory / "history.html")
        stale = Counter((read.phase, ROLES[read.client]) for read in stale_reads(history))
        for (phase, role), count in stale.items():
            print(f"{count} stale reads in the phase '{phase}', by the {role}")
    assert found == "Ok", f"Porcupine's verdict on {len(history)} operations is {found}"

    for falsify in (with_stale_read, with_torn_transaction):
        found = verdict(judge, falsify(history))
        assert found == "Illegal", f"the verdict on the history {falsify.__name__} is {found}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", type=Path, required=True, help="the program `consortium`")
    parser.add_argument("--judge", type=Path, required=True, help="the program built from judge/")
    parser.add_argument("--members", type=int, default=4)
    parser.add_argument("--seed", type=int, default=random.randrange(10**6))
    options = parser.parse_args()

    # This makes a test runner's timeout stop the members too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    directory = Path(tempfile.mkdtemp(prefix="histories-"))
    print(f"{options.members} members, seed {options.seed}. A failed run is kept in {directory}")

    history = record_history(options.program.resolve(), directory, options.members, options.seed)
    check(options.judge.resolve(), history, directory)
    shutil.rmtree(directory)
    print(f"Porcupine accepts {len(history)} operations, and rejects both falsified histories")


if __name__ == "__main__":
    main()
