"""Searches the members, the clients, the logs, the archive and the copies for marked secrets."""

import contextlib
import os
import re
from pathlib import Path

from ..expect import eventually, require
from ..model import MARK
from ..world import Feature, Life

SECRET = re.compile(MARK.encode() + rb"\d{6}")
#: This leaves out only the campaign's transcript and the database from which the tables come.
SEARCHED = ("machines", "archive", "copies")


class Leaks(Feature):
    def __init__(self, life: Life) -> None:
        super().__init__(life)
        self._cache: dict[str, tuple[object, set[bytes]]] = {}

    def check(self) -> None:
        # Erasing takes a moment. A secret that has leaked stays, and fails at the deadline.
        eventually(self._search)

    def _search(self) -> None:
        hits = 0
        for top in SEARCHED:
            for directory, _, names in os.walk(self.life.site.root / top):
                for name in names:
                    for secret in self._secrets_in(f"{directory}/{name}"):
                        path, text = Path(directory, name), secret.decode()
                        may_be_in = self.life.model.secrets.get(text)
                        require(may_be_in and may_be_in(path), f"{path} contains {text}")
                        hits += 1
        require(hits, "the search does not even find the secrets that readers have")

    def _secrets_in(self, path: str) -> set[bytes]:
        with contextlib.suppress(FileNotFoundError):
            status = os.stat(path)
            version = (status.st_ino, status.st_size, status.st_mtime_ns)
            if path not in self._cache or self._cache[path][0] != version:
                content = Path(path).read_bytes() if status.st_size else b""
                found = SECRET.findall(content) if MARK.encode() in content else []
                self._cache[path] = (version, set(found))
            return self._cache[path][1]
        return set()
