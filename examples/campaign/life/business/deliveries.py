"""An application has its confidential notes delivered, and must get every write of them."""

import json
import re
import shutil
from typing import Any

from ..companies import Company
from ..expect import eventually, require, require_equal
from ..machines import Arguments, Service
from ..model import Entry, readable_entries
from ..world import Feature, Life

UNIT = "consortium-deliver@erp"


class Delivery(Service):
    """Runs `deliver -- cat`, and keeps a copy like a receiver that drops duplicates."""

    def __init__(self, company: Company) -> None:
        super().__init__(company, UNIT, self._command)
        self.company, self.prefix = company, f"_private/{company.name}/notes/"
        self._seen: set[tuple[str, str]] = set()
        self._load()
        self.first = self._loaded

    def _command(self) -> Arguments:
        options = ["--prefix", self.prefix, "--from", str(self.first)]
        options += map(str, self.company.billing.options())
        return [self.company.program, "deliver", "erp", *options, "--", "cat"]

    def _load(self) -> None:
        listing = self.company.billing.run("list", self.prefix).listing()
        self.copy, self._loaded = readable_entries(listing), listing["sequence"]

    def start_over(self) -> None:
        shutil.rmtree(self.company.home / "deliveries" / "erp")
        self.first = self._loaded = 0

    def kill(self) -> None:
        """Reads the events first, because the next start replaces the output."""
        was_running = self.process
        super().kill()
        if was_running:
            self.catch_up()

    def catch_up(self) -> None:
        for event in map(json.loads, self.lines()):
            name = (event["source"], event["id"])
            if name not in self._seen:
                self._apply(event["data"])
                self._seen.add(name)

    def _apply(self, change: Any) -> None:
        key = change["key"]
        # No vote changes these keys, and loading them again would hide a lost event.
        if change["cause"] == "pruned":
            self._load()
        elif change["kind"] == "put" and change["sequence"] >= self._loaded:
            self.copy[key] = Entry(change["value"], self.copy.get(key, Entry("", 0)).version + 1)


class Deliveries(Feature):
    def __init__(self, life: Life) -> None:
        super().__init__(life)
        self._delivery: Delivery | None = None

    def work(self) -> None:
        if not self._delivery:
            self.life.await_level()
            self._delivery = Delivery(self.life.pick())
        self._delivery.start()

    def check(self) -> None:
        eventually(self._compare, self._delivery)

    def _compare(self, delivery: Delivery) -> None:
        delivery.catch_up()
        # A delivery that was stopped during a procedure can find a gap if the members keep little.
        for gap in re.findall(
            r"--skip (\d+\.gap)", delivery.log.read_text().strip().split("\n")[-1]
        ):
            is_possible = any(it.settings().get("keep_hours") == 0 for it in self.life.companies)
            require(is_possible, f"the delivery has the gap {gap} although all blocks are retained")
            delivery.company.await_warning(gap)
            delivery.company.billing.run("deliver", "erp", "--skip", gap).succeeded()
        entries = self.life.model.entries.items()
        expected = {key: it for key, it in entries if key.startswith(delivery.prefix)}
        require_equal(f"as delivered to {delivery.company.name}", delivery.copy, expected)

    def release(self, company: Company) -> None:
        if self._delivery and self._delivery.company is company:
            self._delivery.remove()
            self._delivery.output.unlink()
            self._delivery = None

    def on_successor(self) -> None:
        assert self._delivery
        self._delivery.start_over()
