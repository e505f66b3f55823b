#!/usr/bin/env python3
"""Runs `./test`, and prints the processor time of each test and of the processes that it starts.

    .ci/processor_times.py [ARGUMENT...]     passes the arguments to ./test

Elapsed time says little about a test's cost, because most tests wait and several run at once. This
script therefore makes itself Cargo's runner for test programs. All times are also kept in
`target/processor-times.tsv`.
"""

import contextlib
import ctypes
import os
import resource
import signal
import subprocess
import sys
from pathlib import Path

SCRIPT = Path(__file__).resolve()
ROOT = SCRIPT.parent.parent
TIMES = ROOT / "target/processor-times.tsv"
PRINTED_MAX = 40
PR_SET_CHILD_SUBREAPER = 36
# Members exit soon after the test has killed the `dev` command that started them.
ORPHANS_WAIT_SECONDS = 2


def give_up(*_: object) -> None:
    raise TimeoutError


def run_one(command: list[str]) -> int:
    """Runs one test, and appends its processor time to the file."""
    name = os.environ.get("NEXTEST_TEST_NAME")
    if name is None:
        return subprocess.call(command)

    # The time of a process counts only if we wait for it, so orphans must become our children.
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1)
    test = subprocess.Popen(command)
    while (ended := os.wait())[0] != test.pid:
        pass

    signal.signal(signal.SIGALRM, give_up)
    signal.alarm(ORPHANS_WAIT_SECONDS)
    with contextlib.suppress(ChildProcessError, TimeoutError):
        while True:
            os.wait()
    signal.alarm(0)

    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    seconds = usage.ru_utime + usage.ru_stime
    with TIMES.open("a") as times:
        times.write(f"{seconds:.2f}\t{os.environ['NEXTEST_BINARY_ID']} {name}\n")
    return os.waitstatus_to_exitcode(ended[1])


def run_all(arguments: list[str]) -> int:
    """Runs the tests, and prints the costliest ones and the sum."""
    TIMES.parent.mkdir(exist_ok=True)
    TIMES.write_text("")

    # This interpreter is named directly, because a version manager's shim would slow each test.
    target = os.uname().machine.upper() + "_UNKNOWN_LINUX_GNU"
    runner = {f"CARGO_TARGET_{target}_RUNNER": f"{sys.executable} -S {SCRIPT} --one"}
    status = subprocess.call([ROOT / "test", *arguments], env=os.environ | runner)

    rows = [line.split("\t") for line in TIMES.read_text().splitlines()]
    times = sorted(((float(seconds), name) for seconds, name in rows), reverse=True)
    for seconds, name in times[:PRINTED_MAX]:
        print(f"{seconds:7.1f} s  {name}")
    minutes = sum(seconds for seconds, _ in times) / 60
    print(f"{len(times)} tests took {minutes:.1f} processor minutes.")
    return status


if __name__ == "__main__":
    if sys.argv[1:2] == ["--one"]:
        sys.exit(run_one(sys.argv[2:]))
    sys.exit(run_all(sys.argv[1:]))
