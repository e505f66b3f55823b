"""Moves a ledger of release 0.6.0 to format 7, and then adopts its rulebook again."""

import json

import use_register
from operations import (
    DENIED,
    DONE,
    FIXED,
    GOVERNED,
    NO_SPACE,
    UNMET,
    Case,
    advance,
    agree,
    close,
    compact,
    contents,
    create,
    creates,
    delete,
    transact,
)
from recorder import Recorder, RefusedError, until
from use_closings import NEEDS_DIGEST, NO_REQUEST, waits
from use_spaces import HELLO, begin

from consortium.encoding import Reader

RULEBOOK = """\
edition = 2
time_zone = "Europe/London"

[spaces.notes]
owner = "alice"
writers = ["alice", "bob"]
fields.text = "text"

[spaces.sites]
owner = "alice"
fields.text = "text"

[spaces.orders]
owner = "alice"
fields.buyer = { type = "member", fixed = true }
totals.billed = { sum = "bills.net" }
totals.delivered = { sum = "deliveries.quantity" }
rules."at most 100 are delivered" = 'delivered <= 100'

[spaces.deliveries]
owner = "alice"
writers = ["alice", "bob"]
key = "{year}/{number}"
finished = { is_done = true }
fields.year = "integer"
fields.number = { type = "integer", default = "next" }
fields.order = { refers_to = "orders" }
fields.site = { refers_to = "sites" }
fields.quantity = "integer"
fields.is_done = "boolean"

[spaces.bills]
owner = "alice"
writers = ["alice", "bob"]
key = "{order}/{number}"
deletable = false
fields.order = { refers_to = "orders" }
fields.number = { type = "integer", default = "next" }
fields.net = { type = "decimal", places = 2, fixed = true, readers = ["alice", "order.buyer"] }
fields.to_date = { type = "decimal", places = 2, computed = "order.billed + net" }

[spaces.bills.fields.contact]
type = "text"
optional = true
readers = ["alice", "order.buyer"]
erasable = true
"""


def delivery(year: int, number: int | None, quantity: int, site: str = "1") -> str:
    record = {"year": year, "order": "A", "site": site, "quantity": quantity, "is_done": True}
    return compact(record | ({"number": number} if number else {}))


def bill(ledger: Recorder, net: str) -> None:
    record = f'{{"order":"A","net":{net},"contact":"secret-contact"}}'
    ledger.command(f"submit --as bob put bills/ {record}")
    ledger.confidential += [net, "secret-"]


def upgraded(ledger: Recorder, program: str) -> None:
    begin(ledger)
    records_of_format_6(ledger)
    ledger.checkpoint()

    ledger.stop()
    ledger.program = program
    ledger.start()
    ledger.group("bob", creates("deliveries/2025/2", delivery(2025, 2, 4)))
    switch(ledger)

    after_the_switch(ledger)
    protections(ledger)
    ledger.checkpoint()

    bill(ledger, "30000.03")
    third = {"order": "A", "number": 3, "buyer": "bob", "net": 30000.03, "to_date": 60000.06}
    ledger.reads_record("get bills/A/3 --as alice", third | {"contact": "secret-contact"})
    second = {"order": "A", "number": 2, "buyer": "bob", "net": 20000.02, "to_date": 30000.03}
    ledger.reads_record("get bills/A/2 --as bob", second)
    ledger.prove(
        "inputs.proof", "disclose bills/A/3 --with-inputs --as bob", "60000.06", "10000.01"
    )
    ledger.finish()


def records_of_format_6(ledger: Recorder) -> None:
    use_register.write_with_id(ledger)
    ledger.adopt(RULEBOOK, "alice", "bob")
    ledger.group(
        "alice",
        creates("orders/A", '{"buyer":"bob"}'),
        *(creates(f"sites/{number}", HELLO) for number in (1, 2, 3)),
        creates("deliveries/2024/1", delivery(2024, 1, 10, "2")),
        creates("deliveries/2024/2", delivery(2024, 2, 20)),
        Case(close("deliveries/2024/")),
    )
    ledger.make_book("deliveries/2024/")

    bill(ledger, "10000.01")
    bill(ledger, "20000.02")
    ledger.command("forget bills/A/2 --as bob")
    ledger.prove("record.proof", "disclose bills/A/1 --as bob", "10000.01", "secret-contact")

    # These give the tree inner pages, and make its conversion take many blocks.
    long = compact({"text": "x" * 3000})
    ledger.do("alice", transact({f"notes/long/{number:02}": long for number in range(40)}))
    ledger.group("bob", creates("deliveries/2025/1", delivery(2025, 1, 3)))
    ledger.group("alice", waits(close("deliveries/2025/"), "bob"))
    ledger.prove_query("list", "prefix=sites/", "sites/3")


def switch(ledger: Recorder) -> None:
    """Saves a proof of a state that has both kinds of pages, and still has its map."""
    ledger.run("upgrade", "consent", "--dir", "ledger/bob")
    ledger.spawn("upgrade", "consent", "--dir", "ledger/alice")

    while True:
        try:
            proof = ledger.ask("history?key=notes/greeting&certified=true")["proof"]
        except RefusedError as error:
            assert error.args[0] == "not_current", error
            continue

        reader = Reader(bytes.fromhex(proof["map"]))
        if reader.u(8) == 3:
            break

    reader.take(32)
    reader.part()
    assert reader.part(), "the conversion has already ended, so run the script again"
    ledger.save_proof("converting.proof", proof, "hello")

    until("the conversion", lambda: '"conversion"' not in ledger.command("status -o json"))
    ledger.expected["since"] = json.loads(ledger.command("upgrade status -o json"))["since"]


def after_the_switch(ledger: Recorder) -> None:
    """The request has ended, and the numbers and the ids continue."""
    year = "deliveries/2025/"
    ledger.group(
        "bob",
        Case(advance(year), NO_SPACE, NO_REQUEST),
        Case(agree(year), UNMET, NEEDS_DIGEST),
        Case(transact({year + "{number}": delivery(2025, None, 5)}), DONE, "numbers 0=3;"),
        Case(create("bob/more/", "bob"), DENIED, GOVERNED),
    )
    ledger.prove("converted.proof", "get notes/greeting --as bob", "hello")
    use_register.shared_signatures(ledger)
    use_register.replaced_key(ledger)

    line = (
        "get deliveries/2024/2 --archive archive --genesis ledger/genesis.json --proof book.proof"
    )
    ledger.run("archive", "archive", "--dir", "ledger/alice")
    assert ledger.run(*line.split(), "--with-neighbours").strip() == delivery(2024, 2, 20)
    ledger.proof("book.proof", "deliveries/2024/2")


def protections(ledger: Recorder) -> None:
    """References are counted only under the next rulebook, which misses the closed ones."""
    ledger.do("alice", delete("sites/3"))
    ledger.adopt(RULEBOOK, "alice", "bob")

    def protected(site: str, record: str, refers: str) -> Case:
        why = f"the field site of {record} under deliveries/ {refers} to it"
        result = f"space sites/ of alice: the record cannot be deleted, because {why}"
        return Case(delete(f"sites/{site}"), FIXED, result)

    ledger.group(
        "alice",
        protected("1", "a record", "refers"),
        protected("2", "a closed record", "may refer"),
        creates("sites/4", HELLO),
    )
    ledger.do("alice", delete("sites/4"))

    year = "deliveries/2025/"
    numbered = compact(json.loads(delivery(2025, None, 5)) | {"number": 3})
    values = [delivery(2025, 1, 3), delivery(2025, 2, 4), numbered]
    records = {f"{year}{number}": (1, value) for number, value in enumerate(values, 1)}
    consent = advance(year, contents(records))
    ledger.group("alice", waits(close(year), "alice,bob"), waits(consent, "bob"))
    ledger.do("bob", consent)
    ledger.make_book(year)
