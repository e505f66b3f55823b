"""Moves a ledger of release 0.5.0 to format 6, and then its rulebook to edition 2."""

import json

from recorder import (
    AGREEMENT,
    BAD_RULES,
    CREATED,
    DENIED,
    DONE,
    REPLACED,
    Case,
    Recorder,
    create,
    put,
    transact,
)
from use_business import adopt
from use_closings import close, forget
from use_consents import CANNOT_CONSENT
from use_editions import MARK, RETAINED, declarations
from use_erasures import ERASED, NOT_ERASABLE, RESTORES, has_count
from use_names import replace_key
from use_requests import agree, waits
from use_rulebooks import propose
from use_rules import Agreement, create_ruled
from use_spaces import SALTED_DIGEST
from use_totals import OTHER_TERMS
from use_twins import confirm_twin
from write_format_5 import begin

from consortium.encoding import part
from consortium.format3 import Transaction

FIRST_EDITION = """\
[spaces.people]
owner = "alice"
forgettable = true

[spaces.invoices]
owner = "alice"
writers = ["alice", "bob"]
fields.order = { refers_to = "orders" }
fields.buyer = { type = "member", fixed = true }
fields.net = { type = "decimal", places = 2, readers = ["alice", "buyer"] }
fields.contact = { type = "text", optional = true, readers = ["alice", "buyer"], erasable = true }

[spaces.orders]
owner = "alice"
fields.title = "text"
"""
SECOND_EDITION = f'edition = 2\n\n{FIRST_EDITION}totals.invoices = {{ count = "invoices" }}\n'
INVOICE = '{"order":"1","buyer":"bob","net":98765.43,"contact":"secret-contact"}'
ROUNDING = create_ruled("rounded/", {"whole": "round(new, 0) == new"}, "alice")
RETAINING = create_ruled("visits/", RETAINED, "alice", MARK)


def upgraded(ledger: Recorder, program: str) -> None:
    begin(ledger)
    records_of_format_5(ledger)
    deal = Agreement(ledger, "alice", ["bob"], transact({"agreed": "x"}))
    guarded = b"\x1d" + deal.id + part(Transaction.of({"agreed": "x"}, None, {"k": 0}).to_bytes())
    lacks_format_6(ledger, guarded)
    ledger.checkpoint()

    ledger.stop()
    ledger.program = program
    ledger.start()
    lacks_format_6(ledger, guarded)
    ledger.refuses("alice", propose(1, [], [], declarations([])), "requires a ledger of format 6")
    status = json.loads(ledger.command("upgrade consent --format 6 -o json"))
    ledger.expected["since"] = status["since"]

    ledger.do("bob", guarded, DONE, f"executed {ledger.key('alice').hex()} alice,bob")
    after_the_switch(ledger)
    second_edition(ledger)
    ledger.finish()


def records_of_format_5(ledger: Recorder) -> None:
    (ledger.folder / "rulebook.toml").write_text(FIRST_EDITION)
    adopt(ledger)
    ledger.group(
        "alice",
        Case(put("orders/1", '{"title":"gears"}'), DONE, CREATED),
        Case(put("people/1", SALTED_DIGEST), DONE, CREATED),
        Case(forget("people/1")),
        Case(create("years/", "bob")),
    )
    ledger.command(f"submit --as alice put invoices/1 {INVOICE}")
    ledger.command(f"submit --as alice put invoices/2 {INVOICE}")
    ledger.command("forget invoices/2 --as bob")
    ledger.command("disclose invoices/1 --proof record.proof --as bob")
    ledger.confidential += ["98765.43", "secret-contact"]

    ledger.do("shop", put("sale", "1"), DONE, CREATED)
    ledger.do("bob", put("years/1", "x"), DONE, CREATED)
    ledger.group("alice", waits(close("years/"), "bob"))


def lacks_format_6(ledger: Recorder, guarded: bytes) -> None:
    only_members = "only a voting member's identity key can agree to a closing"
    ledger.do("shop", agree("years/"), DENIED, only_members)
    ledger.do("bob", guarded, AGREEMENT, OTHER_TERMS)
    ledger.do("alice", ROUNDING, BAD_RULES, "the rules do not compile")
    ledger.do("alice", RETAINING, BAD_RULES, NOT_ERASABLE)


def after_the_switch(ledger: Recorder) -> None:
    ledger.do("shop", agree("years/"), DENIED, CANNOT_CONSENT)
    ledger.do("bob", agree("years/"))
    ledger.group("alice", Case(ROUNDING), Case(RETAINING))

    # Only a write from after the switch is remembered under its name.
    ledger.do("shop", put("sale", "2"), DONE, REPLACED)
    replace_key(ledger, "bob", "shop", "new-shop")
    ledger.do("new-shop", put("sale", "1"), DONE, REPLACED)
    confirm_twin(ledger, "new-shop", put("sale", "2"))

    # Under edition 1, an erased key can still be written.
    ledger.do("alice", put("people/1", SALTED_DIGEST), DONE, REPLACED)


def second_edition(ledger: Recorder) -> None:
    (ledger.folder / "rulebook.toml").write_text(SECOND_EDITION)
    adopt(ledger)
    ledger.checkpoint()
    ledger.group(
        "alice",
        has_count("people/1", 0),
        Case(put("people/1", SALTED_DIGEST), ERASED, f"space people/ of alice: {RESTORES}"),
        Case(forget("people/1")),
        has_count("people/1", 1),
    )

    ledger.command(f"submit --as bob put invoices/3 {INVOICE}")
    ledger.reads("get invoices/1 --as bob", INVOICE)
    ledger.reads("get invoices/2 --as bob", '{"order":"1","buyer":"bob","net":98765.43}')
    ledger.reads("get invoices/3 --as alice", INVOICE)
    ledger.reads("get agreed", "x")
    ledger.proof("record.proof", "98765.43", "secret-contact")
