"""Goods are sold and handed on with private fields, which only the two companies involved read.

Each sale has a lasting price and a document, and a contact that is erased after a few days. The
identity key, the application and the employees of each company all read for it.
"""

import json
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ..companies import Company, Key
from ..expect import eventually, require
from ..model import READERS_OUTPUTS, SALES, RetiredKey, Space
from ..world import Feature, Life

#: `Rulebook` declares this space for each company.
SPACE = """
[spaces.sales_{name}]
prefix = "sales/{name}/"
owner = "{name}"
writers = ["everybody"]

[spaces.sales_{name}.fields]
seller = "member"
holder = "member"
price = {{ type = "text", readers = ["seller", "holder"] }}
scan = {{ type = "document", optional = true, readers = ["seller", "holder"] }}
contact = {{ type = "text", erasable = true, readers = ["seller", "holder"] }}

[spaces.sales_{name}.rules]
"both sides sign a hand-over" = 'old == null || (signed(old.holder) && signed(new.holder))'
"a price is stated" = 'size(new.price) > 1'
"""

#: A contact is erased after this many further sales.
CONTACTS_KEPT = 2
#: The most keys that can read for one company, including its identity key.
READERS_MAX = 5


@dataclass
class Version:
    seller: Company
    holder: Company
    price: str
    #: It is `None` once it has been erased.
    contact: str | None
    scan: Path

    @property
    def parties(self) -> list[Company]:
        return [self.seller, self.holder]


@dataclass
class Sale:
    key: str
    #: The oldest comes first.
    versions: list[Version]


class Sales(Feature):
    def __init__(self, life: Life) -> None:
        super().__init__(life)
        self._files = life.site.root / "scans"
        self._files.mkdir()
        self._sales: list[Sale] = []
        self._declared: list[Key] = []
        self._retired_checked = 0
        #: The closed prefixes, with the keys that can read their sales in a book.
        self._closed: list[Space] = []

    def readers(self, company: Company) -> list[Key]:
        """Returns the present keys that read for `company`."""
        return [it for it in company.all_keys if not it.client or it in self._declared]

    def partners(self, company: Company) -> list[Company]:
        """Returns the members that have traded with `company`."""
        deals = [it.parties for sale in self._sales for it in sale.versions]
        traders = [it for parties in deals if company in parties for it in parties]
        return [it for it in self.life.partners(company) if it in traders]

    def work(self) -> None:
        life = self.life
        self._declare_readers()

        seller = life.pick()
        sale = self._sell(seller, life.pick(besides=seller))

        # Yesterday's sale comes from before the step, but its space may have left the rulebook.
        earlier = [it for it in self._sales[-1:] if self._can_change(it)]
        self._sales.append(sale)
        self._hand_over(earlier[0] if earlier else sale)

        if len(self._sales) > CONTACTS_KEPT:
            self._erase(self._sales[-1 - CONTACTS_KEPT])

    def fill_period(self, seller: Company) -> Space:
        """Makes a sale under a new prefix, which the caller must close."""
        buyer = self.life.pick(besides=seller)
        prefix = self.life.unique(f"{SALES}{seller.name}/year") + "/"
        self._sell(seller, buyer, prefix)
        self._closed.append(Space(prefix, seller.identity, [seller.billing, buyer.billing]))
        return self._closed[-1]

    def release(self, company: Company) -> None:
        for period in self._closed:
            period.readers = [it for it in period.readers if it.company is not company]

    def _sell(self, seller: Company, buyer: Company, prefix: str | None = None) -> Sale:
        version = self._new_version(seller, buyer)
        sale = Sale(self.life.unique(prefix or f"{SALES}{seller.name}/"), [version])
        self._any_reader(seller).run("submit", *self._put(sale.key, version)).succeeded()
        self.life.await_level()
        return sale

    def _declare_readers(self) -> None:
        for company in self.life.companies:
            for key in company.all_keys[1:READERS_MAX]:
                if key not in self._declared:
                    company.identity.run("client", "readers", "--add", key.name).succeeded()
                    self._declared.append(key)
        self.life.await_level()

    def _any_reader(self, company: Company) -> Key:
        return self.life.random.choice(self.readers(company))

    def _new_version(self, seller: Company, holder: Company) -> Version:
        def is_partys_copy(path: Path) -> bool:
            return path.parent in (seller.dir, holder.dir) and path.name in READERS_OUTPUTS

        model, scan = self.life.model, self._files / self.life.unique("scan")
        scan.write_text(model.new_secret(lambda _: False))
        price, contact = model.new_secret(is_partys_copy), model.new_secret(lambda _: False)
        return Version(seller, holder, price, contact, scan)

    def _put(self, key: str, version: Version) -> list[str]:
        public = {"seller": version.seller.name, "holder": version.holder.name}
        record = public | {"price": version.price, "contact": version.contact}
        return ["--attach", f"scan={version.scan}", "put", key, json.dumps(record)]

    def _can_change(self, sale: Sale) -> bool:
        involved = [sale.versions[0].seller, sale.versions[-1].holder]
        return all(it in self.life.companies for it in involved)

    def _hand_over(self, sale: Sale) -> None:
        life, old = self.life, sale.versions[-1]
        buyer = life.random.choice([it for it in life.companies if it not in old.parties])
        version = self._new_version(old.holder, buyer)

        proposal = ["agreement", "propose", "--with", buyer.name, *self._put(sale.key, version)]
        agreement = self._any_reader(old.holder).run(*proposal).json()["id"]
        life.await_level()
        self._any_reader(buyer).run("agreement", "accept", agreement).succeeded()
        sale.versions.append(version)

    def _erase(self, sale: Sale) -> None:
        """Each company can erase only the versions that it reads."""
        self.life.await_level()
        for version in sale.versions:
            present = [it for it in version.parties if it in self.life.companies]
            if version.contact and present:
                company = self.life.random.choice(present)
                outcome = self._any_reader(company).run("forget", sale.key)
                for other in sale.versions:
                    other.contact = None if company in other.parties else other.contact
                if any(other.contact for other in sale.versions):
                    outcome.failed_with("erasure_incomplete")
                else:
                    outcome.succeeded()

    def check(self) -> None:
        life = self.life
        if not self._sales:
            return

        # The oldest sale has seen the most steps, and the newest ones have met the last step.
        sales = self._sales if life.is_thorough else [self._sales[0], *self._sales[1:][-2:]]
        for key in life.all_keys():
            eventually(self._check_listing, key)
        for sale in sales:
            for company in life.sample(life.companies, 2):
                eventually(self._check_history, sale, self._any_reader(company))
            self._check_scan(sale)

        # Nothing but the client stands between these slips and a block.
        sale, slip = self._sales[-1], life.model.new_secret(lambda _: False)
        writer = self._any_reader(sale.versions[0].seller)
        writer.run("submit", "set", sale.key, f"pirce={slip}").failed_with("field")
        writer.run("submit", "put", sale.key.capitalize(), slip).failed_with("undeclared")

        for retired in life.model.retired[self._retired_checked :]:
            self._check_locked_out(retired)
        self._retired_checked = len(life.model.retired)

    def _check_listing(self, reader: Key) -> None:
        entries = reader.run("list", SALES, "--reveal").listing()["entries"]
        closed = tuple(it.prefix for it in self._closed)
        found = {it["key"]: it for it in entries if not it["key"].startswith(closed)}
        require(set(found) == {it.key for it in self._sales}, f"{reader.name} lists {set(found)}")
        for sale in self._sales:
            self._compare(found[sale.key], sale.versions[-1], reader)

    def _check_history(self, sale: Sale, reader: Key) -> None:
        entries = reader.run("history", sale.key, "--reveal").listing()["entries"]
        require(len(entries) == len(sale.versions), f"{sale.key} has the versions {entries}")
        for entry, version in zip(reversed(entries), sale.versions, strict=True):
            self._compare(entry, version, reader)

    def _compare(self, entry: Any, version: Version, reader: Key) -> None:
        expected = {"seller": version.seller.name, "holder": version.holder.name}
        found = json.loads(entry["value"])
        if reader.company in version.parties and reader in self.readers(reader.company):
            expected |= {"price": version.price, "scan": version.scan.name}
            expected |= {"contact": version.contact} if version.contact else {}
            found["scan"] = found.get("scan", {}).get("name")

        problem = f"{reader.name} reads {entry} instead of {expected}"
        require(found == expected and not entry.get("breach"), problem)

    def _check_scan(self, sale: Sale) -> None:
        life, version, copy = self.life, sale.versions[-1], self._files / "copy"
        get: list[str | Path] = ["file", "get", sale.key, "--field", "scan", "--out", copy]
        stranger = life.random.choice([it for it in life.companies if it not in version.parties])
        outcome = stranger.billing.run(*get)
        require(outcome.status == 1, f"{stranger.name} is no party, but {outcome}")

        present = [it for it in version.parties if it in life.companies]
        if present:
            reader = self._any_reader(life.random.choice(present))
            eventually(lambda: reader.run(*get).succeeded())
            require(copy.read_bytes() == version.scan.read_bytes(), f"{sale.key} has another scan")
            copy.unlink()

    def _check_locked_out(self, retired: RetiredKey) -> None:
        """Even with a member's help, the key must not decrypt a sale that was made after it."""
        life, former = self.life, retired.former
        if former.company in life.companies:
            sale = self._sell(life.pick(besides=former.company), former.company)
            self._sales.insert(-1, sale)

            options = life.options_with_help(retired, life.pick())
            shown = retired.machine.consortium("get", sale.key, *options).succeeded().output
            problem = f"a retired key of {former.name} reads {shown}"
            require(sale.versions[0].price not in shown, problem)
