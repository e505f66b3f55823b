"""Shares tables with all members and with an audience."""

import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from recorder import Recorder, until


@contextmanager
def database() -> Iterator[str]:
    """Runs a temporary PostgreSQL server, and yields its address."""
    initdb = shutil.which("initdb") or max(Path("/usr/lib/postgresql").glob("*/bin/initdb"))
    user = "postgres" if os.geteuid() == 0 else None
    with tempfile.TemporaryDirectory() as folder:
        if user:
            shutil.chown(folder, user)
        command = [str(initdb), "-D", "data", "-U", "postgres", "-E", "UTF8", "--no-locale", "-N"]
        subprocess.run(command, cwd=folder, user=user, check=True, capture_output=True)
        command = [str(Path(initdb).with_name("postgres")), "-D", "data", "-k", folder, "-h", ""]
        command += ["-c", "wal_level=logical", "-c", "max_slot_wal_keep_size=1GB"]
        server = subprocess.Popen(command, cwd=folder, user=user, stderr=subprocess.DEVNULL)
        try:
            address = f"postgres://postgres@/postgres?host={folder}"
            until("PostgreSQL", lambda: sql(address, "SELECT 1"))
            yield address
        finally:
            server.send_signal(signal.SIGINT)
            server.wait()


def sql(address: str, statements: str) -> bool:
    return subprocess.run(["psql", address, "-c", statements], capture_output=True).returncode == 0


def tables(ledger: Recorder) -> None:
    with database() as address:
        with_all_members(ledger, address)
        with_an_audience(ledger, address)


def wait_for_row(ledger: Recorder, command: str, text: str) -> None:
    until(text, lambda: text in ledger.attempt(*command.split(), "--dir", "ledger").stdout)


def with_all_members(ledger: Recorder, address: str) -> None:
    """Shares a table without a key, and one with a large row and a column that is renamed."""
    assert sql(
        address,
        "CREATE TABLE document (id int PRIMARY KEY, body text); CREATE TABLE log (line text);"
        "INSERT INTO document VALUES (1, 'short'); INSERT INTO log VALUES ('same'), ('same')",
    )
    share = ledger.spawn("share", address, "--tables", "document,log", "--dir", "ledger/alice")
    wait_for_row(ledger, "row alice.document 1", "short")
    wait_for_row(ledger, "list _tables/alice/table/log/", "same")
    assert sql(address, "ALTER TABLE document RENAME body TO content")
    assert sql(address, "INSERT INTO document VALUES (2, repeat('x', 140000))")
    wait_for_row(ledger, "row alice.document 2", "content")
    share.send_signal(signal.SIGINT)
    share.wait()
    ledger.reads("row alice.document 1", '{"id":"1","content":"short"}')
    ledger.reads("row alice.document 2", '{"id":"2","content":"' + "x" * 140_000 + '"}')


def with_an_audience(ledger: Recorder, address: str) -> None:
    """Shares two columns of bob's invoices with him, first as a copy and then as changes."""
    row = "row alice/bob.invoice {} --as bob".format
    assert sql(
        address,
        "CREATE TABLE invoice (id int PRIMARY KEY, customer text, item text);"
        "INSERT INTO invoice VALUES (1, 'bob', 'copied-row'), (2, 'bob', 'old-row'),"
        " (3, 'bob', 'leaving-row'), (4, 'carol', 'entering-row'), (5, 'carol', 'other-row')",
    )
    selection = ["--tables", "invoice", "--where", "customer = 'bob'", "--columns", "id,item"]
    share = ledger.spawn("share", address, "--for", "bob", *selection, "--dir", "ledger/alice")
    wait_for_row(ledger, row(1), "copied-row")
    assert sql(
        address,
        "UPDATE invoice SET item = 'updated-row' WHERE id = 2;"
        "UPDATE invoice SET customer = CASE id WHEN 3 THEN 'carol' ELSE 'bob' END"
        " WHERE id IN (3, 4)",
    )
    wait_for_row(ledger, row(4), "entering-row")
    share.send_signal(signal.SIGINT)
    share.wait()
    for id, item in enumerate(["copied-row", "updated-row", None, "entering-row", None], 1):
        ledger.reads(row(id), item and f'{{"id":"{id}","item":"{item}"}}')
    ledger.confidential += ["copied-row", "updated-row", "leaving-row", "entering-row", "other-row"]
    ledger.command(row(2) + " --proof row.proof")
    ledger.proof("row.proof", "updated-row")
