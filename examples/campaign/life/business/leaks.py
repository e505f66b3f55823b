"""Searches the members, the clients, the logs, the archive and the copies for marked secrets."""

import contextlib
import json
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
        self._public = life.model.new_secret(lambda _: True)

    def work(self) -> None:
        if "notice" not in self.life.model.entries:
            self._publish()

    def on_successor(self) -> None:
        # The successor starts with its state, so its archives have no block with the public value.
        self._publish()

    def _publish(self) -> None:
        notice = json.dumps({"text": self._public})
        self.life.put(self.life.companies[0].billing, {"notice": notice})

    def check(self) -> None:
        # Erasing takes a moment. A secret that has leaked stays, and fails at the deadline.
        eventually(self._search)

    def _search(self) -> None:
        life = self.life
        # A public value shows that the search would find a leak, for example that the files are not
        # compressed.
        unproven = [it.member_dir for it in life.companies]
        if not life.options.archive:
            unproven.append(life.site.root / "archive")
        for top in SEARCHED:
            for directory, _, names in os.walk(life.site.root / top):
                for name in names:
                    for secret in self._secrets_in(f"{directory}/{name}"):
                        path, text = Path(directory, name), secret.decode()
                        may_be_in = life.model.secrets.get(text)
                        require(may_be_in and may_be_in(path), f"{path} contains {text}")
                        if text == self._public:
                            unproven = [it for it in unproven if not path.is_relative_to(it)]
        require(not unproven, f"the search does not even find a public value in {unproven}")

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
