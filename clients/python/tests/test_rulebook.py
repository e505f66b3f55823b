"""Private fields, computed fields and totals, and retries that meet a new rulebook."""

import re
from collections.abc import Callable
from decimal import Decimal

from consortium import Error, Refused, Written

from .ledger import Ledger

RULEBOOK = """
edition = 2
members = ["alice", "bob", "carol"]

[spaces.orders]
owner = "alice"
fields.limit = { type = "decimal", places = 2 }
totals.invoiced = { sum = "invoices.net" }
rules.within = "invoiced <= limit"

[spaces.invoices]
owner = "alice"
key = "{order}/{number}"
fields.order.refers_to = "orders"
fields.number = { type = "integer", default = "next" }
fields.net = { type = "decimal", places = 2 }
fields.gross = { type = "decimal", places = 2, computed = "net + round(net * 20 / 100, 2)" }

[spaces.deals]
owner = "alice"
writers = ["seller", "buyer"]
fields.seller = { type = "member", fixed = true }
fields.buyer = { type = "member", fixed = true }
fields.status.one_of = ["new", "approved"]
fields.price = { type = "decimal", readers = ["seller", "buyer"] }
rules."only small deals are approved" = 'new.status != "approved" || new.price <= 1000'

[spaces.payments]
owner = "alice"
fields.cents = "integer"
fields.memo = "text"
"""


class Rulebook(Ledger):
    names = "alice,bob,carol"

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls().adopt(RULEBOOK)

    def adopt(self, rulebook: str) -> None:
        (self.folder / "rulebook.toml").write_text(rulebook)
        for company in self.names.split(","):
            self.verb("rulebook", "propose", "rulebook.toml", "--as", company, "--dir", "ledger")

    def test_a_private_field_is_encrypted_for_its_readers(self) -> None:
        alice, bob, carol = (self.member(number).entries() for number in range(3))
        public = {"seller": "alice", "buyer": "bob", "status": "new"}
        written = alice.write_json("deals/1", public | {"price": 987654321})
        self.assertNotIn(b"987654321".hex(), written.proof["group"]["bytes"])

        entry = bob.read("deals/1")
        self.assertEqual((entry.json(), entry.hidden_fields), (public | {"price": 987654321}, {}))
        entry = carol.read("deals/1")
        self.assertEqual([*entry.hidden_fields], ["price"])
        self.assertNotIn("price", entry.json())

    def test_a_party_does_not_break_a_private_rule_by_setting_an_ordinary_field(self) -> None:
        alice = self.member(0).entries()
        deal = {"seller": "alice", "buyer": "bob", "status": "new", "price": 50000}
        alice.write_json("deals/2", deal)
        with self.assertRaisesRegex(Refused, "only small deals are approved"):
            alice.set("deals/2", {"status": "approved"})
        self.assertEqual(alice.read("deals/2").json(), deal)

        alice.set("deals/2", {"status": "approved", "price": 900})
        self.assertEqual(self.member(1).entries().read("deals/2").json()["status"], "approved")

    def test_keys_and_fields_are_computed_and_totals_are_kept(self) -> None:
        alice = self.member(0).entries()
        alice.write_json("orders/A7", {"limit": 1000})
        written = alice.write_json("invoices/", {"order": "A7", "net": Decimal("700.99")})
        self.assertEqual(written.keys, [b"invoices/A7/1"])
        self.assertEqual(alice.read("invoices/A7/1").json()["gross"], 841.19)
        self.assertEqual(alice.totals("orders/A7"), {"invoiced": 700.99})
        self.assertEqual(alice.list_totals("orders/A7"), {b"orders/A7": {"invoiced": 700.99}})
        self.assertEqual(alice.totals("orders/A7", month="2027-01"), {})
        with self.assertRaisesRegex(Error, "within"):
            alice.write_json("invoices/", {"order": "A7", "net": 300})

    def test_a_new_rulebook_does_not_deny_the_retry_of_an_executed_write(self) -> None:
        alice, value = self.member(0), '{"cents": 500, "memo": "rent"}'
        calls: dict[str, Callable[[], Written]] = {
            "put": lambda: alice.put("payments/put", value, id="put"),
            "cas": lambda: alice.cas("payments/cas", None, value, id="cas"),
            "transact": lambda: alice.transact({"payments/transact": value}, id="transact"),
            "write": lambda: alice.entries().write("payments/write", value, id="write"),
        }
        heights = {name: call().height for name, call in calls.items()}
        self.adopt(re.sub("fields.memo.*", "", RULEBOOK))

        alice = self.member(0)
        self.assertRaises(Refused, alice.put, "payments/new", value, id="new")
        for name, call in calls.items():
            with self.subTest(name):
                try:
                    self.assertEqual(call().height, heights[name])
                except Refused as error:
                    self.assertEqual(error.code, "id_in_use", error)
