"""Two long-running clients, which must follow the changes of the membership by themselves."""

import json
from typing import Any

from ..companies import Company, Key
from ..expect import eventually, require, require_equal
from ..machines import Arguments, Service
from ..model import Entry, is_modelled, readable_entries
from ..world import Feature, Life


class Writer(Service):
    """A `submit -` that gets the answers to all its lines before it stops."""

    def __init__(self, life: Life, key: Key) -> None:
        command = [str(key.machine.program), "submit", "-", "-o", "json"]
        super().__init__(key.machine, "billing-till", lambda: [*command, *key.options()])
        self._life, self._sent = life, 0

    def send(self) -> None:
        if self.process and self.process.stdin:
            self.require_alive()
            key, value = f"till/{self._sent % 4}", self._life.unique("sale")
            print("put", key, value, file=self.process.stdin, flush=True)
            self._life.model.record(key, value)
            self._sent += 1

    def drain(self) -> None:
        eventually(lambda: require(len(self.lines()) == self._sent, "a sale is not acknowledged"))

    def stop(self) -> None:
        if self.process:
            self.drain()
        super().stop()
        self._sent = 0


class Till(Feature):
    """Has a write in flight during each command of a procedure."""

    _writer: Writer | None = None

    def meanwhile(self) -> None:
        if self._writer:
            self._writer.send()

    def work(self) -> None:
        self._writer = self._writer or Writer(self.life, self.life.pick().billing)
        self._writer.start()
        self._writer.send()
        self._writer.drain()

    def release(self, company: Company) -> None:
        if self._writer and self._writer.machine is company:
            self._writer.remove()
            self._writer = None


class Feed(Service):
    """Keeps a copy with `tail --changes`, as `docs/use/changes.md` describes."""

    def __init__(self, key: Key) -> None:
        super().__init__(key.machine, "billing-follower", self._command)
        self.key, self._lines_read = key, 0
        self._load()
        self._position = str(self._loaded)

    def _command(self) -> Arguments:
        self._lines_read = 0
        options = ["--changes", "--follow", "--from", self._position, "-o", "json"]
        return [self.machine.program, "tail", *options, *self.key.options()]

    def _load(self) -> None:
        listing = self.key.run("list", "").listing()
        self.copy, self._loaded = readable_entries(listing), listing["sequence"]
        self._loaded_height = listing["height"]

    def catch_up(self) -> None:
        for line in self.lines()[self._lines_read :]:
            self._apply(json.loads(line))
            self._lines_read += 1

    def _apply(self, change: Any) -> None:
        key = change["key"]
        # One listing answers all the reloads up to its height.
        if change["kind"] == "reload" and change["height"] > self._loaded_height:
            self._load()
        elif change["kind"] == "put" and change["sequence"] >= self._loaded and is_modelled(key):
            self.copy[key] = Entry(change["value"], self.copy.get(key, Entry("", 0)).version + 1)
        self._position = change["position"]


class Follower(Feature):
    _feed: Feed | None = None

    def work(self) -> None:
        self._feed = self._feed or Feed(self.life.pick().billing)
        self._feed.start()

    def check(self) -> None:
        eventually(self._compare, self._feed)

    def _compare(self, feed: Feed) -> None:
        feed.catch_up()
        # The copy keeps what an earlier key of the application could read in an abandoned space.
        model = self.life.model
        lost = tuple(it.prefix for it in model.spaces if not (it.owner or feed.key in it.readers))
        copy = {key: it for key, it in feed.copy.items() if not key.startswith(lost)}
        require_equal(f"in the copy of {feed.key.name}", copy, model.visible_to(feed.key))

    def release(self, company: Company) -> None:
        if self._feed and self._feed.machine is company:
            self._feed.remove()
            self._feed.output.unlink()
            self._feed = None

    def on_successor(self) -> None:
        # A position is valid only on its own ledger.
        if self._feed:
            self.release(self._feed.key.company)
