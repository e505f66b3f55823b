"""Writes the same records to one company's own PostgreSQL, as the baseline of a single owner."""

import re
import subprocess
import tempfile
from contextlib import closing
from pathlib import Path

from life.machines import Site
from life.postgres import Server, tool

from .loads import Figures

TABLE = """
CREATE SEQUENCE numbers;
CREATE TABLE orders (
    id bigint PRIMARY KEY DEFAULT nextval('numbers'), seller text NOT NULL, buyer text NOT NULL,
    status text CHECK (status IN ('due', 'paid')), due date, customer text, item text,
    total numeric CHECK (total > 0))
"""
SCRIPTS = {
    "insert": """
        INSERT INTO orders (seller, buyer, status, due, customer, item, total)
        VALUES ('alice', 'bob', 'due', '2027-03-04', 'Customer 17', 'Gear box, model 3', 120.50);
    """,
    "update": """
        \\set id random(1, :rows)
        UPDATE orders SET status = 'paid' WHERE id = :id;
    """,
}


def pgbench(server: Server, script: str, callers: int, seconds: float) -> float:
    """Returns the transactions per second."""
    rows = server.sql("SELECT count(*) FROM orders")
    command = [str(tool("pgbench")), "-h", str(server.dir), "-U", "postgres", "-n", "-f", "-"]
    command += ["-c", str(callers), "-T", str(max(1, round(seconds))), "-D", f"rows={rows}"]
    report = subprocess.check_output([*command, "postgres"], input=script, text=True)
    return float(re.findall(r"tps = ([\d.]+)", report)[0])


def writes(seconds: float) -> Figures:
    with (
        tempfile.TemporaryDirectory(prefix="desk-") as root,
        closing(Site(Path(root), seed=1)) as site,
    ):
        server = Server(site, "postgres")
        server.create("fsync = on\nshared_buffers = '128MB'\n", wal_segment_mib=16)
        server.sql(TABLE)
        for callers in (1, 32):
            for name, script in SCRIPTS.items():
                rate = pgbench(server, script, callers, seconds)
                yield f"PostgreSQL's {name}, {callers} at a time: per second", rate
        server.stop()
