"""Concurrent clients that use a few keys and record what they observe.

The Rust client runs as the command line, so each of its operations starts without any memory of
earlier heights. That matters, because a client that remembers a height hides many stale reads.
"""

import itertools
import json
import random
import threading
import time
from collections import Counter
from dataclasses import dataclass
from typing import Literal, Protocol

from cluster import DEADLINE_SECONDS, Cluster, Member
from history import Outcome, Record, Values

from consortium import Client, Error, Genesis, Key, Rejected

PREFIX = "k/"
KEYS = [f"{PREFIX}{name}" for name in "abc"]
OUTCOMES: dict[str, Outcome] = {"done": "done", "mismatch": "unmet", "unmet": "unmet"}

READ_SECONDS = 3
"""The timeout of a read, which is short so that a reader soon moves on to another member."""
WRITE_SECONDS = 5
"""The timeout of one attempt to write. A writer with one address then tries another member."""
IMPATIENT_SECONDS = 1
UNKNOWN_MAX = 4
"""After this many writes with an unknown outcome, the impatient writer retries like the others.
Each such write stays concurrent with the rest of the history, and can double the search."""
PAUSE_SECONDS_MAX = 0.4
"""A client pauses for up to this long between operations, which leaves the processor to members."""


@dataclass(frozen=True)
class Role:
    language: Literal["Rust", "Python"]
    job: Literal["writer", "impatient writer", "reader", "new reader"]
    """A Python client is kept for the whole run, unless it is a new reader for each read."""
    addresses: Literal["all addresses", "one address"]

    def __str__(self) -> str:
        return f"{self.language} {self.job} with {self.addresses}"


ROLES = [
    Role("Python", "writer", "all addresses"),
    Role("Rust", "writer", "all addresses"),
    Role("Rust", "impatient writer", "one address"),
    Role("Python", "reader", "all addresses"),
    Role("Python", "new reader", "all addresses"),
    Role("Python", "new reader", "one address"),
    Role("Rust", "new reader", "all addresses"),
    Role("Rust", "new reader", "one address"),
]


class Connection(Protocol):
    def read(self, key: str | None) -> Values | None:
        """Reads one key or lists all. Returns None after an error."""

    def write(self, kind: str, conditions: Values, changes: Values) -> Outcome:
        """Writes with one of the unique new values as the id, so it is safe to repeat."""


class PythonConnection:
    def __init__(self, cluster: Cluster, name: str, urls: list[str], seconds: float) -> None:
        key = Key.named(name, cluster.home)
        self.client = Client(urls, Genesis.load(cluster.genesis), key, timeout=seconds)

    def read(self, key: str | None) -> Values | None:
        try:
            if key is None:
                found = {entry.key.decode(): entry.value for entry in self.client.list(PREFIX)}
            else:
                found = {key: self.client.get(key).value}
        except Error:
            return None
        return {name: int(value or 0) for name, value in found.items()}

    def write(self, kind: str, conditions: Values, changes: Values) -> Outcome:
        old, new = as_text(conditions), as_text(changes)
        key = min(new)
        try:
            if kind == "put":
                self.client.put(key, new[key], id=new[key])
            elif kind == "cas":
                self.client.cas(key, old[key], new[key], id=new[key])
            else:
                self.client.transact(new, if_value=old, id=new[key])
        except Rejected as rejection:
            return OUTCOMES[rejection.code]
        except Error:
            return "unknown"
        return "done"


class RustConnection:
    def __init__(self, cluster: Cluster, name: str, urls: list[str], seconds: float) -> None:
        self._cluster = cluster
        self._name = name
        self._options = ["--genesis", str(cluster.genesis), "--api", ",".join(urls)]
        self._options += ["--timeout", str(seconds)]

    def read(self, key: str | None) -> Values | None:
        command = ["list", PREFIX] if key is None else ["get", key]
        done = self._cluster.run(*self._options, *command, "--certified")
        if done.returncode != 0:
            return None

        printed = json.loads(done.stdout)
        return {entry["key"]: int(entry["value"]) for entry in printed.get("entries", [printed])}

    def write(self, kind: str, conditions: Values, changes: Values) -> Outcome:
        old, new = as_text(conditions), as_text(changes)
        if kind == "transact":
            tests = [{"value": {"key": key, "value": value}} for key, value in old.items()]
            puts = [{"put": {"key": key, "value": value}} for key, value in new.items()]
            operation = [json.dumps({"transact": {"if": tests, "do": puts}})]
        else:
            operation = [kind, *new.keys(), *old.values(), *new.values()]

        signer = ["--key", self._name, "--id", min(new.values())]
        done = self._cluster.run(*self._options, "submit", *signer, *operation)
        result = json.loads(done.stdout or "{}").get("result")
        return OUTCOMES[result["code_name"]] if result else "unknown"


def as_text(values: Values) -> dict[str, str]:
    return {key: str(value) for key, value in values.items()}


class Workload:
    """Runs one thread for each role. Clients only know the addresses of the founders."""

    def __init__(self, cluster: Cluster, seed: int) -> None:
        self.cluster = cluster
        self.seed = seed
        self.history: list[Record] = []
        self.phase = "start"
        self.suspects: list[Member] = []
        """The members that new readers list first, or use alone if they have one address."""
        self.last_read_ns: dict[Role, int] = {}
        """When each role began its newest read that has ended, with or without a result."""
        self.unjudged: Counter[Role] = Counter()
        """The reads that failed."""
        self.values = itertools.count(1)
        self.is_over = threading.Event()
        self.failure: Exception | None = None
        """The exception that has ended a client, if any."""
        self._threads: list[threading.Thread] = []

    def start(self) -> None:
        users = [User(self, number) for number in range(len(ROLES))]
        first = users[0].write("transact", {}, KEYS)
        assert first == "done", "the keys could not be created"
        for user in users:
            self._threads.append(threading.Thread(target=user.run, daemon=True))
            self._threads[-1].start()

    def stop(self) -> None:
        """Lets every client finish its operation, so that the history has all writes."""
        self.is_over.set()
        for thread in self._threads:
            thread.join()
        self.check()

    def check(self) -> None:
        if self.failure:
            raise self.failure


class User:
    """The thread of one role."""

    def __init__(self, workload: Workload, number: int) -> None:
        self._workload = workload
        self._number = number
        self._role = ROLES[number]
        self._random = random.Random(f"{workload.seed} {number}")
        self._seen: Values = dict.fromkeys(KEYS, 0)
        self._unknown = 0
        self._python: PythonConnection | None = None

    def run(self) -> None:
        try:
            self._work()
        except Exception as error:
            self._workload.failure = error

    def _work(self) -> None:
        while not self._workload.is_over.wait(self._random.uniform(0, PAUSE_SECONDS_MAX)):
            if self._role.job.endswith("reader"):
                self.read(self._random.choice([*KEYS, None]))
                continue

            kind = self._random.choice(["put", "cas", "transact"])
            keys = self._random.sample(KEYS, 2 if kind == "transact" else 1)
            conditions = {} if kind == "put" else {key: self._seen[key] for key in keys}
            self.write(kind, conditions, keys)
            # Without a listing, the next conditions are probably out of date, which is useful too.
            if self._random.random() < 0.7:
                self.read(None)

    def read(self, key: str | None) -> None:
        phase, call_ns = self._workload.phase, time.monotonic_ns()
        found = self._connect(READ_SECONDS).read(key)
        if found is None:
            self._workload.unjudged[self._role] += 1
        else:
            # No write has the value 0, so Porcupine rejects a listing that lacks a key.
            found = dict.fromkeys([key] if key else KEYS, 0) | found
            self._seen |= found
            self._record(phase, call_ns, "get" if key else "list", found, {}, "done")
        self._workload.last_read_ns[self._role] = call_ns

    def write(self, kind: str, conditions: Values, keys: list[str]) -> Outcome:
        changes = {key: next(self._workload.values) for key in keys}
        is_impatient = self._role.job == "impatient writer" and self._unknown < UNKNOWN_MAX
        seconds = IMPATIENT_SECONDS if is_impatient else WRITE_SECONDS

        phase, call_ns = self._workload.phase, time.monotonic_ns()
        outcome = self._connect(seconds).write(kind, conditions, changes)
        while outcome == "unknown" and not is_impatient:
            is_late = time.monotonic_ns() - call_ns > DEADLINE_SECONDS * 10**9
            assert not is_late, f"the {self._role} gets no result"
            time.sleep(PAUSE_SECONDS_MAX)
            outcome = self._connect(seconds).write(kind, conditions, changes)
        self._record(phase, call_ns, kind, conditions, changes, outcome)

        self._unknown += outcome == "unknown"
        if outcome == "done":
            self._seen |= changes
        return outcome

    def _record(
        self, phase: str, call_ns: int, kind: str, old: Values, new: Values, outcome: Outcome
    ) -> None:
        now_ns = time.monotonic_ns()
        record = Record(self._number, phase, kind, old, new, outcome, call_ns, now_ns)
        self._workload.history.append(record)

    def _connect(self, seconds: float) -> Connection:
        cluster = self._workload.cluster
        name = f"client-{self._number}"
        if self._role.language == "Rust":
            return RustConnection(cluster, name, self._urls(), seconds)

        if self._python and self._role.job == "new reader":
            self._python.client.close()
            self._python = None
        self._python = self._python or PythonConnection(cluster, name, self._urls(), seconds)
        return self._python

    def _urls(self) -> list[str]:
        founders, suspects = self._workload.cluster.founders, self._workload.suspects
        members = self._random.sample(founders, len(founders))
        if self._role.job == "new reader":
            members.sort(key=lambda member: member not in suspects)
        urls = [member.url for member in members]
        return urls if self._role.addresses == "all addresses" else urls[:1]
