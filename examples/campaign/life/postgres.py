"""A PostgreSQL server that listens only on a socket in its directory."""

import os
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path
from typing import Any

from .expect import DEADLINE_SECONDS, eventually, require
from .machines import Process, Site

SETTINGS = """
listen_addresses = ''
wal_level = logical
max_slot_wal_keep_size = '1GB'
wal_keep_size = '32MB'
shared_buffers = '8MB'
dynamic_shared_memory_type = mmap
fsync = off
jit = off
"""
#: PostgreSQL refuses to run as root.
USER = "postgres" if os.geteuid() == 0 else None


def tool(name: str) -> Path:
    """Finds a program in `TEST_POSTGRES`, in Debian's newest version, or else in the `PATH`."""
    debian = max(Path("/usr/lib/postgresql").glob("*/bin"), default="")
    return Path(os.environ.get("TEST_POSTGRES") or debian, name)


class Server:
    def __init__(self, site: Site, name: str) -> None:
        self.site = site
        self.dir = site.root / name
        self.data = self.dir / "data"
        self.process: Process | None = None
        self.dir.mkdir()
        if USER:
            site.root.chmod(0o711)
            shutil.chown(self.dir, USER)

    def _spawn(self, name: str, *arguments: str, **files: Any) -> Process:
        variables = {"PGHOST": str(self.dir), "PGUSER": "postgres", "PGDATA": str(self.data)}
        command = [str(tool(name)), *arguments]
        return self.site.spawn(command, variables, user=USER, cwd=self.dir, **files)

    def _run(self, name: str, *arguments: str) -> str:
        process = self._spawn(name, *arguments, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        output, messages = process.communicate(timeout=DEADLINE_SECONDS)
        self.site.reap(process)
        require(process.returncode == 0, f"{name} failed in {self.dir.name}: {messages}")
        return output.strip()

    def sql(self, statement: str, database: str = "postgres") -> str:
        return self._run("psql", "-XAtq", "-d", database, "-c", statement)

    def start_session(self, script: str, database: str = "postgres") -> Process:
        """Runs `script` in the background, until its end or its first error."""
        with tempfile.TemporaryFile("w+") as file, (self.dir / "sessions.log").open("a") as log:
            file.write(script)
            file.seek(0)
            options = ["-Xq", "-v", "ON_ERROR_STOP=1", "-d", database]
            return self._spawn("psql", *options, stdin=file, stdout=subprocess.DEVNULL, stderr=log)

    def create(self, more_settings: str = "", wal_segment_mib: int = 1) -> None:
        # Small WAL files are faster to search for secrets.
        wal = f"--wal-segsize={wal_segment_mib}"
        self._run("initdb", "-N", "-U", "postgres", "-E", "UTF8", "--no-locale", wal)
        with (self.data / "postgresql.conf").open("a") as file:
            file.write(SETTINGS + more_settings)
        self.start()

    def become_standby_of(self, primary: "Server") -> None:
        shutil.rmtree(self.data, ignore_errors=True)
        source = ["-h", str(primary.dir), "--checkpoint=fast", "--no-manifest"]
        self._run("pg_basebackup", "-D", "data", "-R", "-N", *source)
        self.start()

    def promote(self) -> None:
        # A query that calls `pg_promote` could be cancelled by a conflict with recovery.
        self._run("pg_ctl", "promote", "--wait")

    def back_up(self) -> Path:
        backup = self.dir / "backup"
        shutil.rmtree(backup, ignore_errors=True)
        self._run("pg_basebackup", "-D", "backup", "-N", "--checkpoint=fast", "--no-manifest")
        return backup

    def restore(self, backup: Path) -> None:
        """Crashes, and loses everything that was committed after the backup."""
        self.stop(crash=True)
        shutil.rmtree(self.data)
        subprocess.run(["cp", "-a", backup, self.data], check=True)
        self.start()

    def start(self) -> None:
        with (self.dir / "log").open("a") as log:
            self.process = self._spawn("postgres", "-k", str(self.dir), stdout=log, stderr=log)
        eventually(self.sql, "SELECT")

    def stop(self, crash: bool = False) -> None:
        if self.process:
            self.process.send_signal(signal.SIGQUIT if crash else signal.SIGINT)
            self.process.wait(DEADLINE_SECONDS)
            self.site.reap(self.process)
        self.process = None
