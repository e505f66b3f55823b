"""Requests writes from SQL while `apply`, the members and the database fail.

The application runs some transactions during each fault. Like a real one, it repeats a request if
the database has lost it or the commit was not acknowledged, but it also gives some of them up. The
verdict comes from the ledger's events, which include rejected and repeated writes:

- A request that the database has in the end appears in exactly one event, and its row agrees.
- A request that was rolled back appears in none.
- A request that was lost and given up appears in at most one.
"""

import json
import re
import signal
import sys
import time
from collections import Counter, defaultdict
from dataclasses import dataclass
from typing import Any

from life.expect import DEADLINE_SECONDS, eventually, require
from life.machines import Arguments, Service
from life.postgres import Server

from .ledger import MEMBERS, Ledger

SPACES = "orders/,_private/alice/prices/"
RULES = "\"amounts are positive\" = 'new.cents > 0'\n"
#: Signatures expire after half as many blocks, so requests are signed again all the time.
EXPIRY_BLOCKS_MAX = 24
REQUESTS_PER_FAULT = 30
PAUSE_SECONDS = 0.02
KINDS = ("put", "invalid", "shared key", "confidential", "cas", "transact")
FAULTS = ("apply", "apply", "both", "member", "crash", "failover", "lagging", "split", "restore")


@dataclass
class Request:
    number: int
    kind: str
    is_rolled_back: bool
    is_repeated: bool

    def transaction(self) -> str:
        name, key = f"'r{self.number}'", f"orders/{self.number}"
        value = {"cents": 0 if self.kind == "invalid" else 1, "mark": f"request-{self.number}"}
        text = f"'{json.dumps(value)}'::text"
        puts = [{"put": {"key": key + end, "value": value}} for end in "ab"]
        call = {
            "put": f"put({name}, '{key}', {text})",
            "invalid": f"put({name}, '{key}', {text})",
            "shared key": f"put({name}, 'orders/latest', {text})",
            "confidential": f"put({name}, '_private/alice/prices/{self.number}', {text})",
            "cas": f"cas({name}, '{key}', NULL::text, {text})",
            "transact": f"transact({name}, '{json.dumps({'do': puts})}')",
        }[self.kind]
        end = "ROLLBACK" if self.is_rolled_back else "COMMIT"
        insert = f"INSERT INTO purchase VALUES ({self.number}) ON CONFLICT DO NOTHING"
        return f"BEGIN; {insert}; SELECT ledger.{call}; {end};\n"


class Kills:
    def __init__(self, ledger: Ledger, faults: int) -> None:
        self.ledger, self.random, self.faults = ledger, ledger.site.random, faults
        self.primary, self.spare = Server(ledger.site, "erp-1"), Server(ledger.site, "erp-2")
        self.applies = [Service(ledger, f"apply-{it}", self._apply) for it in (1, 2)]
        self.requests: list[Request] = []
        #: The requests that a query has found in the database since they were last lost.
        self._stored: set[int] = set()
        self._backup = self.primary.dir
        self.facts: Counter[str] = Counter()

    def _apply(self) -> Arguments:
        database = f"host={self.primary.dir},{self.spare.dir} user=postgres dbname=postgres"
        options = ["--spaces", SPACES, "--outbox", *self.ledger.client]
        return [self.ledger.program, "apply", database, *options]

    def run(self) -> list[str]:
        self._set_up()
        deck: list[str] = []
        for number in range(self.faults):
            deck = deck or self.random.sample(FAULTS, len(FAULTS))
            fault = deck.pop()
            print(time.strftime("%T"), f"fault {number + 1}: {fault}", file=sys.stderr)
            self.ledger.site.note(f"=== fault {number + 1}: {fault}")
            self._work_through(fault)
            self.facts[f"faults: {fault}"] += 1
            # Otherwise the next fault comes while `apply` is still recovering from this one.
            if self.random.random() < 0.6:
                eventually(self._require_settled)
        for request in self._lost():
            self.primary.sql(request.transaction())
        eventually(self._require_settled)
        return self._judge()

    def _set_up(self) -> None:
        ledger = self.ledger
        ledger.found(expiry_blocks_max=EXPIRY_BLOCKS_MAX)
        (ledger.dir / "rules.toml").write_text(RULES)
        create = ["space", "create", "--writers", "alice"]
        ledger.as_alice(*create, "orders/", "--rules", "rules.toml")
        ledger.as_alice(*create, "_private/alice/prices/", "--readers", "alice,alice/erp")
        self.primary.create()
        self.primary.sql("CREATE TABLE purchase (id int PRIMARY KEY)")
        ledger.start_services()
        eventually(self._require_settled)
        self._backup = self.primary.back_up()

    def _require_settled(self) -> None:
        for service in self.ledger.services.values():
            service.require_alive()
        pending = self.primary.sql("SELECT id FROM ledger.outbox WHERE state = 'pending' LIMIT 5")
        require(not pending, f"these requests stay pending: {pending.split()}")

    def _lost(self) -> list[Request]:
        """Returns the requests that the application wants, but that the database does not have."""
        stored = {int(it) for it in self.primary.sql("SELECT id FROM purchase").split()}
        self.facts["committed, seen and then lost by the database"] += len(self._stored - stored)
        self._stored = stored
        wanted = (it for it in self.requests if it.is_repeated and not it.is_rolled_back)
        return [it for it in wanted if it.number not in stored]

    def _script(self) -> str:
        script = "".join(it.transaction() for it in self._lost())
        for _ in range(REQUESTS_PER_FAULT):
            kind, draw = self.random.choice(KINDS), self.random.random
            request = Request(len(self.requests), kind, draw() < 0.2, draw() < 0.9)
            self.requests.append(request)
            script += f"{request.transaction()}SELECT pg_sleep({PAUSE_SECONDS});\n"
        return script

    def _work_through(self, fault: str) -> None:
        if fault in ("failover", "lagging", "split"):
            self.spare.become_standby_of(self.primary)
        if fault == "lagging":
            self.spare.stop()
        session = self.primary.start_session(self._script())
        time.sleep(self.random.uniform(0.1, 1.2) * REQUESTS_PER_FAULT * PAUSE_SECONDS)
        # A backup has pending requests, and is a few faults old when it is restored.
        if fault == "apply":
            self._backup = self.primary.back_up()
        self._inject(fault)
        session.wait(DEADLINE_SECONDS)
        self.ledger.site.reap(session)
        self.ledger.start_services()

    def _inject(self, fault: str) -> None:
        for service in self.ledger.services.values():
            service.require_alive()
        match fault:
            case "apply":
                self.random.choice(self.applies).kill()
            case "both":
                for service in self.applies:
                    service.kill()
            case "member":
                self.ledger.services[self.random.choice(MEMBERS)].kill()
            case "crash":
                self.primary.stop(crash=True)
                self.primary.start()
            case "failover" | "lagging":
                self.primary.stop(crash=True)
                if not self.spare.process:
                    self.spare.start()
                self._promote()
            case "split":
                self._split()
            case "restore":
                self.primary.restore(self._backup)

    def _promote(self) -> None:
        self.spare.promote()
        self.primary, self.spare = self.spare, self.primary

    def _split(self) -> None:
        """Promotes the standby while the old primary runs, so that each has its own `apply`."""
        zombie, moved = self.random.sample(self.applies, 2)
        moved.kill()
        assert zombie.process
        zombie.process.send_signal(signal.SIGSTOP)
        time.sleep(5 * PAUSE_SECONDS)
        self._promote()
        moved.start()
        # Both databases now have the same pending requests, and both processes send them.
        time.sleep(self.random.uniform(0, 1))
        zombie.process.send_signal(signal.SIGCONT)
        time.sleep(self.random.uniform(0, 1))
        self.spare.stop(crash=True)

    def _events(self) -> dict[int, list[Any]]:
        """Returns the ledger's events by the number of the request whose mark they contain."""
        found = defaultdict(list)
        lines = self.ledger.as_client("tail", "--from", "0").output.splitlines()
        for line in lines:
            for number in set(re.findall(r"request-(\d+)", line)):
                found[int(number)].append(json.loads(line))
        self.facts["events"], self.facts["blocks"] = len(lines), json.loads(lines[-1])["height"]
        return found

    def _judge(self) -> list[str]:
        require(not self._lost(), "the database lacks requests that it has just committed")
        checked = self.ledger.run([it for it in self._apply() if it != "--outbox"] + ["--check"])
        violations = [str(checked)] if checked.status else []
        events = self._events()
        rows = self.primary.sql("SELECT id, state, height FROM ledger.outbox").splitlines()
        outcomes = dict(row.split("|", 1) for row in rows)
        for request in self.requests:
            found, outcome = events[request.number], outcomes.get(f"r{request.number}")
            if request.is_rolled_back:
                fate, is_right = "rolled back", not found and not outcome
            elif request.number not in self._stored:
                fate, is_right = "given up", len(found) <= 1
            else:
                fate = "rejected" if request.kind == "invalid" else "executed"
                is_right = (
                    len(found) == 1
                    and outcome == f"{fate}|{found[0]['height']}"
                    and (found[0]["result"]["code"] == 0) == (fate == "executed")
                )
            self.facts[f"requests: {fate}"] += 1
            if not is_right:
                places = [it["sequence"] for it in found]
                violations.append(f"{request} has the row {outcome} and the events {places}")
        return violations[:20]

    def close(self) -> None:
        for server in (self.primary, self.spare):
            server.stop(crash=True)
