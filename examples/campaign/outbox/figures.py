"""Compares the outbox with `submit -`, and the copy of a space with that of a shared table.

All figures come from one ledger and one database server, which syncs its commits.
"""

import json
import re
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path
from statistics import median

from life.expect import DEADLINE_SECONDS, Violation, require
from life.machines import Service
from life.postgres import Server

from .ledger import Ledger

#: The outbox must reach this share of the rate of `submit -`.
RATE_RATIO_MIN = 0.5
#: A lone request may take this multiple of a direct write, plus the slack.
LATENCY_RATIO_MAX, LATENCY_SLACK_MS = 3, 20
#: Memory counts as flat if ten times the entries need at most this multiple.
MEMORY_RATIO_MAX = 1.25
#: A space is filled in transactions of this many entries, just as `share` packs its rows.
ENTRIES_PER_TRANSACTION = 100
STEP_SECONDS_MAX = 3600
#: The server syncs like one in production, and has the default buffers.
SETTINGS = "fsync = on\nshared_buffers = '128MB'\nmax_slot_wal_keep_size = -1\n"

#: Polls inside the server, which is more precise and cheaper than starting psql for each poll.
AWAIT = """DO $$ BEGIN LOOP
    BEGIN
        IF {first} THEN EXIT WHEN {second}; END IF;
    EXCEPTION WHEN undefined_table OR invalid_schema_name THEN
    END;
    IF clock_timestamp() > statement_timestamp() + '10 s' THEN RAISE 'not yet'; END IF;
    COMMIT; PERFORM pg_sleep(0.01);
END LOOP; END $$"""
LONE = """DO $$ DECLARE start timestamptz; BEGIN FOR n IN 1..{count} LOOP
    start := clock_timestamp();
    PERFORM ledger.put('lone' || n, 'lone/' || n, 'v'::text);
    COMMIT;
    WHILE (SELECT state <> 'executed' FROM ledger.outbox WHERE id = 'lone' || n) LOOP
        PERFORM pg_sleep(0.001);
    END LOOP;
    INSERT INTO latency VALUES (1000 * extract(epoch FROM clock_timestamp() - start));
    COMMIT;
END LOOP; END $$"""


class Figures:
    def __init__(self, ledger: Ledger, size: int) -> None:
        self.ledger, self.size = ledger, size
        self.lone_count = min(size // 100 + 1, 200)
        self.server = Server(ledger.site, "erp")
        self.facts: dict[str, float] = {"size": size}
        self._misses: list[str] = []

    def run(self) -> list[str]:
        self.ledger.found()
        for prefix in ("entries/", "idle/"):
            self.ledger.as_alice("space", "create", prefix, "--writers", "alice")
        self.server.create(SETTINGS, wal_segment_mib=16)
        for database in ("source", "requests", "table_copy", "space_copy", "small", "large"):
            self.server.sql(f"CREATE DATABASE {database}")
        self._compare_writes()
        self._compare_copies()
        self._compare_memory()
        return self._misses

    def _record(self, name: str, value: float) -> float:
        self.facts[name] = round(value, 2)
        print(time.strftime("%T"), f"{name}: {value:.2f}", file=sys.stderr)
        return value

    def _expect(self, target: str, is_met: bool) -> None:
        if not is_met:
            self._misses.append(f"missed: {target}")

    def _url(self, database: str) -> str:
        return f"host={self.server.dir} user=postgres dbname={database}"

    def _apply(self, database: str, *options: str) -> Service:
        command = ["apply", self._url(database), *options, *self.ledger.client]
        service = self.ledger.service(f"apply-{database}", *command)
        service.start()
        return service

    def _await(self, database: str, first: str, second: str = "true") -> None:
        """Waits until a cheap condition is true, and then also a second one."""
        deadline = time.monotonic() + STEP_SECONDS_MAX
        while time.monotonic() < deadline:
            for service in self.ledger.services.values():
                service.require_alive()
            try:
                self.server.sql(AWAIT.format(first=first, second=second), database)
                return
            except Violation as error:
                if "not_current" in str(error):
                    time.sleep(0.1)
                elif "not yet" not in str(error):
                    raise
        raise Violation(f"{first} and {second} never hold in {database}")

    def _submit(self, lines: list[str]) -> float:
        """Runs `submit -`, and returns its seconds."""
        ledger, path = self.ledger, self.ledger.dir / "lines"
        path.write_text("\n".join(lines) + "\n")
        command, start = [str(ledger.program), "submit", "-", *ledger.client], time.monotonic()
        with path.open() as file:
            files = {"stdin": file, "stdout": subprocess.DEVNULL}
            process = ledger.site.spawn(command, ledger.variables, cwd=ledger.dir, **files)
        require(process.wait(STEP_SECONDS_MAX) == 0, "submit has failed")
        return time.monotonic() - start

    def _direct_latency_ms(self) -> float:
        ledger, samples = self.ledger, []
        command = [str(ledger.program), "submit", "-", "-o", "json", *ledger.client]
        pipes = dict.fromkeys(("stdin", "stdout"), subprocess.PIPE)
        process = ledger.site.spawn(command, ledger.variables, cwd=ledger.dir, **pipes)
        assert process.stdin and process.stdout
        for number in range(self.lone_count):
            start = time.monotonic()
            print(f"put alone/{number} v", file=process.stdin, flush=True)
            require(process.stdout.readline(), "submit has ended")
            samples.append(1000 * (time.monotonic() - start))
        process.communicate(timeout=DEADLINE_SECONDS)
        return median(samples)

    def _compare_writes(self) -> None:
        size, sql = self.size, self.server.sql
        direct_ms = self._record("direct write, median ms", self._direct_latency_ms())
        seconds = self._submit([f"put direct/{it} {it:064}" for it in range(size)])
        direct = self._record("submit -, writes per second", size / seconds)

        apply = self._apply("requests", "--spaces", "idle/", "--outbox", "--writes-under", "*")
        self._await("requests", "NOT EXISTS (SELECT FROM ledger.outbox)")
        sql("CREATE UNLOGGED TABLE latency (ms float)", "requests")
        sql(LONE.format(count=self.lone_count), "requests")
        middle = "SELECT percentile_cont(0.5) WITHIN GROUP (ORDER BY ms) FROM latency"
        lone_ms = self._record("lone request, median ms", float(sql(middle, "requests")))
        self._expect("latency", lone_ms <= LATENCY_RATIO_MAX * direct_ms + LATENCY_SLACK_MS)

        # The time includes the calls, of which an application commits a thousand at once.
        put = "ledger.put('r' || n, 'outbox/' || n, lpad(n::text, 64, '0'))"
        script = "".join(
            f"SELECT {put} FROM generate_series({it}, {min(it + 1000, size) - 1}) n;\n"
            for it in range(0, size, 1000)
        )
        start = time.monotonic()
        status = self.server.start_session(script, "requests").wait(STEP_SECONDS_MAX)
        require(status == 0, f"the requests have failed, see {self.server.dir}/sessions.log")
        executed = "FROM ledger.outbox WHERE state = 'executed'"
        last = f"EXISTS (SELECT {executed} AND id = 'r{size - 1}')"
        self._await("requests", last, f"(SELECT count(*) {executed}) = {size + self.lone_count}")
        rate = self._record("outbox, requests per second", size / (time.monotonic() - start))
        self._expect("rate", rate >= RATE_RATIO_MIN * direct)
        apply.remove()

    def _write_entries(self, numbers: range, status: str) -> None:
        def put(number: int) -> object:
            value = json.dumps({"id": number, "cents": 100 * number, "status": status})
            return {"put": {"key": f"entries/{number}", "value": value}}

        starts = range(0, len(numbers), ENTRIES_PER_TRANSACTION)
        parts = (numbers[it : it + ENTRIES_PER_TRANSACTION] for it in starts)
        self._submit([json.dumps({"transact": {"do": [put(it) for it in part]}}) for part in parts])

    def _write_rows(self, statement: str, status: str) -> None:
        """Runs `statement`, and waits until `share` has put all of it on the ledger."""
        self.server.sql(statement, "source")
        self.server.sql(f"INSERT INTO marker VALUES ('{status}')", "source")
        deadline = time.monotonic() + STEP_SECONDS_MAX
        while time.monotonic() < deadline:
            with suppress(Violation):
                self.ledger.as_client("get", f"_tables/alice/table/marker/{status}")
                return
            self.ledger.services["share"].require_alive()
            time.sleep(0.5)
        raise Violation("share does not catch up")

    def _copy_space(
        self, database: str, count: int, status: str, *more: str
    ) -> tuple[float, float]:
        """Runs `apply` until it has the entries. Returns its seconds and peak memory in MiB."""
        start, rows = time.monotonic(), f"FROM ledger.entries WHERE value->>'status' = '{status}'"
        apply = self._apply(database, "--spaces", "entries/", "--except", "alice", *more)
        is_current = "EXISTS (SELECT FROM ledger.spaces WHERE state = 'current')"
        last = f"{is_current} AND EXISTS (SELECT {rows} AND key = 'entries/{count - 1}')"
        self._await(database, last, f"(SELECT count(*) {rows}) = {count}")
        seconds = time.monotonic() - start
        assert apply.process
        status_file = Path(f"/proc/{apply.process.pid}/status").read_text()
        apply.remove()
        return seconds, int(re.findall(r"VmHWM:\s*(\d+)", status_file)[0]) / 1024

    def _copy_table(self, status: str, *more: str) -> float:
        start, rows = time.monotonic(), f"FROM alice.entry WHERE status = '{status}'"
        apply = self._apply("table_copy", *more)
        last = f"EXISTS (SELECT {rows} AND id = {self.size - 1})"
        self._await("table_copy", last, f"(SELECT count(*) {rows}) = {self.size}")
        seconds = time.monotonic() - start
        apply.remove()
        return seconds

    def _compare_copies(self) -> None:
        """Each copy is loaded from the state, and then follows a change of all of its rows."""
        size, table, space = self.size, {}, {}
        columns = "id int PRIMARY KEY, cents bigint, status text"
        self.server.sql(f"CREATE TABLE entry ({columns})", "source")
        self.server.sql("CREATE TABLE marker (status text PRIMARY KEY)", "source")
        options = ["--tables", "entry,marker", "--compare-every", "0", *self.ledger.client]
        share = self.ledger.service("share", "share", self._url("source"), *options)
        share.start()
        self._write_rows("SELECT", "empty")
        rows = f"SELECT n, 100 * n, 'due' FROM generate_series(0, {size - 1}) n"
        self._write_rows(f"INSERT INTO entry {rows}", "due")
        table["loading"] = self._copy_table("due", "--again")
        self._write_rows("UPDATE entry SET status = 'paid'", "paid")
        table["following"] = self._copy_table("paid")
        share.remove()

        self._write_entries(range(size), "due")
        space["loading"] = self._copy_space("space_copy", size, "due", "--again")[0]
        self._write_entries(range(size), "paid")
        space["following"] = self._copy_space("space_copy", size, "paid")[0]
        for phase in table:
            self._record(f"{phase} a table, microseconds per row", 1e6 * table[phase] / size)
            self._record(f"{phase} a space, microseconds per entry", 1e6 * space[phase] / size)
            self._expect(f"cost of {phase}", space[phase] <= table[phase])

    def _compare_memory(self) -> None:
        size = self.size
        small = self._copy_space("small", size, "paid", "--again")[1]
        self._record("peak memory of apply, MiB", small)
        self._write_entries(range(size, 10 * size), "paid")
        large = self._copy_space("large", 10 * size, "paid", "--again")[1]
        self._record("peak memory with ten times the entries, MiB", large)
        self._expect("memory", large <= MEMORY_RATIO_MAX * small)

    def close(self) -> None:
        self.server.stop(crash=True)
