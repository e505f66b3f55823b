"""The rulebook and the records of the campaign. An invoice is an order with a private total."""

from typing import Any

COMPANIES = ("alice", "bob", "carol", "dave")
PUBLIC = "orders"
PRIVATE = "invoices"

Change = dict[str, Any]

SPACE = """
[spaces.NAME]
owner = "alice"
writers = ["alice", "bob", "carol", "dave"]
key = "{id}"

[spaces.NAME.fields]
id = "text"
seller = { type = "member", fixed = true }
buyer = { type = "member", fixed = true }
status = { one_of = ["due", "paid"] }
due = "date"
customer = "text"
item = "text"
total = { type = "decimal"READERS }

[spaces.NAME.rules]
"the seller makes the record" = 'old != null || signed(new.seller)'
"a total is positive" = 'new.total > 0'
"""


def rulebook() -> str:
    public = SPACE.replace("NAME", PUBLIC).replace("READERS", "")
    private = SPACE.replace("NAME", PRIVATE).replace("READERS", ', readers = ["seller", "buyer"]')
    return "edition = 2\n" + public + private


def key(number: int) -> str:
    return f"R{number:08}"


def record(number: int) -> dict[str, str]:
    """Returns one of alice's sales. Consecutive numbers have different buyers."""
    return {
        "id": key(number),
        "seller": "alice",
        "buyer": COMPANIES[1 + number % 3],
        "status": "due",
        "due": f"2027-{1 + number % 12:02}-{1 + number % 28:02}",
        "customer": f"Customer {number % 1000}",
        "item": f"Gear box, model {number % 500}",
        "total": f"{1 + number * 7919 % 99991}.{number % 100:02}",
    }


def put(space: str, number: int) -> Change:
    return {"action": "put", "space": space, "version": 0, "fields": record(number)}


def set_status(number: int) -> Change:
    return {"action": "set", "space": PUBLIC, "keys": [key(number)], "fields": {"status": "paid"}}


def set_total(number: int) -> Change:
    return {"action": "set", "space": PRIVATE, "keys": [key(number)], "fields": {"total": "9.99"}}
