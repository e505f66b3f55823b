"""A supplier shares some rows and columns of a table with one customer, who keeps a copy."""

import re
from dataclasses import dataclass

from ..companies import Company
from ..expect import eventually, require
from ..machines import Service
from ..model import Space
from ..postgres import Server
from ..world import Feature, Life

SHARE, APPLY = "consortium-share@erp", "consortium-apply@erp"
ROWS = 6


@dataclass
class Trade:
    supplier: Company
    customer: Company
    #: The name of the table, of the audience and of the customer's database.
    name: str


class Tables(Feature):
    def __init__(self, life: Life) -> None:
        super().__init__(life)
        self.primary, self.standby = Server(life.site, "erp-1"), Server(life.site, "erp-2")
        self.copies = Server(life.site, "copies")
        self._source = f"host={self.primary.dir},{self.standby.dir} user=postgres dbname=postgres"
        self.trade: Trade | None = None
        #: A trade whose supplier goes without ending it, and the rows that its customer keeps.
        self._abandoned: tuple[Trade, str] | None = None

    def _begin(self) -> Trade:
        life, supplier = self.life, self.life.pick()
        customer, name = life.pick(besides=supplier), life.unique("orders")
        if not self.primary.process:
            self.primary.create()
            self.copies.create()
        self.primary.sql(
            f"CREATE TABLE {name} (id int PRIMARY KEY, ours bool, item text, cost text)"
        )
        self.copies.sql(f"CREATE DATABASE {name}")
        trade = Trade(supplier, customer, name)
        share = [*self._share(trade), "--tables", name, "--for", customer.name]
        share += ["--where", "ours", "--columns", "id,item"]
        Service(supplier, SHARE, lambda: [supplier.program, *share]).start()
        apply = ["apply", f"host={self.copies.dir} user=postgres dbname={name}", "--dir", "member"]
        Service(customer, APPLY, lambda: [customer.program, *apply]).start()
        readers = [supplier.billing, customer.identity]
        prefix = f"_private/{supplier.name}/_tables/{name}/"
        life.model.spaces.append(Space(prefix, supplier.billing, readers))
        return trade

    def _share(self, trade: Trade) -> list[str]:
        signer = ["--key", "billing", "--dir", "member"]
        return ["share", self._source, "--audience", trade.name, *signer]

    def work(self) -> None:
        if self._abandoned:
            self._compare(*self._abandoned)
            self._stop_copying(self._abandoned[0])
            self._abandoned = None
        self.trade = self.trade or self._begin()
        model = self.life.model
        shared, hidden, deleted = self.life.random.sample(range(ROWS), 3)
        own_feed = self.trade.supplier.dir / "billing-follower.out"
        item = model.new_secret(lambda it: it == own_feed or it.is_relative_to(self.copies.dir))
        private = model.new_secret(lambda _: False)
        self.primary.sql(
            f"INSERT INTO {self.trade.name} VALUES ({shared}, true, '{item}', '{private}'),"
            f" ({hidden}, false, '{private}', '{private}')"
            " ON CONFLICT (id) DO UPDATE SET ours = excluded.ours, item = excluded.item;"
            f" DELETE FROM {self.trade.name} WHERE id = {deleted}"
        )

    def check(self) -> None:
        assert self.trade
        eventually(self._compare, self.trade, self._shared_rows(self.trade))

    def _shared_rows(self, trade: Trade) -> str:
        return self.primary.sql(f"SELECT id, item FROM {trade.name} WHERE ours ORDER BY id")

    def _compare(self, trade: Trade, expected: str) -> None:
        for service in (*trade.supplier.matching(SHARE), trade.customer.services[APPLY]):
            service.require_alive()
        table = f"{trade.supplier.name}_for_{trade.name}.{trade.name}"
        query = f"SELECT * FROM {table} ORDER BY id"
        if trade is not self.trade:
            # The copy of a trade that has ended keeps its last rows, but is not current.
            query = f"SET consortium.allow_old = on; SET consortium.allow_partial = on; {query}"
        found = self.copies.sql(query, trade.name)
        require(found == expected, f"{table} has {found.split()} instead of {expected.split()}")

    def release(self, company: Company) -> None:
        trade = self.trade
        if not trade or company not in (trade.supplier, trade.customer):
            return
        self.trade = None
        trade.supplier.services[SHARE].remove()
        if company is trade.supplier and self.life.random.random() < 0.5:
            eventually(self._drop_slots)
            self._abandoned = (trade, self._shared_rows(trade))
        else:
            trade.supplier.consortium(*self._share(trade), "--end").succeeded()
            self._stop_copying(trade)

    def _stop_copying(self, trade: Trade) -> None:
        trade.customer.services[APPLY].remove()
        trade.customer.retire_job("apply")
        self.copies.sql(f"DROP DATABASE {trade.name} WITH (FORCE)")

    def _drop_slots(self) -> None:
        self.primary.sql("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots")

    def on_successor(self) -> None:
        assert self.trade
        supplier = self.trade.supplier
        share = supplier.services[SHARE]
        self._drop_slots()
        # The names in the filters are bound again, which the supplier has to confirm.
        question = supplier.run([*share.command(), "--again"])
        question.failed_with("--widen")
        share.start("--again", "--widen", re.findall(r"--widen (\w+)", question.messages)[0])
        self.trade.customer.services[APPLY].start("--again")

    def close(self) -> None:
        for server in (self.primary, self.standby, self.copies):
            server.stop(crash=True)
