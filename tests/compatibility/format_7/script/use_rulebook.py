"""Uses a real rulebook with cells, assigned numbers, protections and pins."""

import json
from hashlib import sha256
from typing import Any

from operations import (
    BAD_RULES,
    DENIED,
    DONE,
    ERASED,
    FIXED,
    GOVERNED,
    RESERVED,
    RESTORES,
    RULE,
    UNMET,
    Case,
    advance,
    by_vote,
    clear_space,
    close,
    compact,
    contents,
    create,
    creates,
    delete,
    forget,
    put,
    references,
    remove_account,
    settings,
    shows,
    total_key,
    transact,
)
from recorder import Recorder
from use_closings import waits
from use_spaces import HELLO

from consortium.crypto import digest
from consortium.encoding import part, u

COMMON = """\
edition = 2
title = "Pallets"
time_zone = "Europe/London"
partners = true
groups.founders = ["alice", "bob"]

[spaces.accounts]
owner = "alice"
fields.overdraft = "integer"
totals.received = { sum = "moves.lines.quantity", by = "to", per = ["kind", "month(day)"] }
totals.sent = { sum = "moves.lines.quantity", by = "from", per = ["kind", "month(day)"] }
totals.balance = "received - sent"
totals.pieces = { sum = "moves.lines.quantity", by = "to", where = { status = "done" } }
totals.trips = { count = "moves", by = "from", per = ["carrier", "status"] }
rules.covered = '["eur", "crate"].all(kind, balance[kind] + overdraft >= 0)'

[spaces.moves]
owner = "alice"
writers = ["founders", "carrier"]
key = "{depot}/{number}"
finished = { status = ["done"] }
rules."the carrier signs for the goods" = 'new == null || status != "done" || signed(carrier)'

[spaces.moves.fields]
depot = "text"
number = { type = "integer", default = "next" }
from = { refers_to = "accounts" }
to = { refers_to = "accounts" }
day = { type = "date", default = "today" }
carrier = "member"
status = { one_of = ["open", "done"], default = "open" }

[spaces.moves.fields.lines.lines]
kind = { one_of = ["eur", "crate"] }
quantity = "integer"
site = { refers_to = "sites", optional = true }

[spaces.sites]
owner = "alice"
fields.text = "text"

[spaces.statements]
owner = "alice"
mode = "once"
fields.account = { refers_to = "accounts" }
fields.day = "date"
fields.month = { type = "integer", computed = 'account.received["eur"].inMonth(day)' }
fields.balance = { type = "integer", computed = 'account.balance["eur"].upToMonth(day)' }

[spaces.receipts]
owner = "alice"
writers = ["haulier"]
fields.text = "text"

[spaces.notes]
owner = "alice"
writers = ["founders"]
fields.text = "text"

[spaces.drafts]
owner = "bob"
fields.text = "text"

[spaces.photos]
owner = "alice"
fields.photo = { type = "document", erasable = true }

[spaces.bills]
owner = "alice"
writers = ["seller", "buyer"]

[spaces.bills.fields]
seller = { type = "founders" }
buyer = { type = "member" }
scan = { type = "document", optional = true }
net = { type = "decimal", places = 2, readers = ["seller", "buyer"] }
fee = { type = "decimal", places = 2, optional = true, readers = ["seller", "buyer"] }
gross = { type = "decimal", places = 2, computed = "net + (has(fee) ? fee : 0)" }
"""
FIRST = f"""{COMMON}\
contact = {{ type = "text", optional = true, readers = ["buyer"], erasable = true }}

[spaces.people]
owner = "alice"
forgettable = true
fields.name = "text"
"""
SECOND = f"""{COMMON}\
contact = {{ type = "text", optional = true, readers = ["seller"], fixed = true }}
person = {{ type = "text", optional = true }}
"""
PINS = """
[pinned] # Added by `rulebook propose`, which replaces it.
time_zone = "GMT0BST,M3.5.0/1,M10.5.0"
text_in_keys = true
absent_is_null = true
"""


def cells(
    reference: str, condition: list[str], optional: list[str | None], per: list[str]
) -> bytes:
    """Returns the definition of a total. `optional` has its summed field, lines and date."""
    encoded = part("moves/") + u(8, 4, 0, bool(condition))
    encoded += b"".join(part(name, 8) for name in [reference, *condition])
    encoded += b"".join(b"\1" + part(name, 8) if name else b"\0" for name in optional)
    return encoded + u(8, len(per)) + b"".join(part(name, 8) for name in per)


RECEIVED = cells("to", [], ["lines.quantity", "lines", "day"], ["lines.kind"])
PIECES = cells("to", ["status", "done"], ["lines.quantity", "lines", None], [])
TRIPS = cells("from", [], [None, None, None], ["carrier", "status"])
SITES = references("moves/", "sites/", "lines.site")


def move(depot: str, day: str, quantity: int, **more: object) -> dict[str, Any]:
    lines = [
        {"kind": "eur", "quantity": quantity, "site": "old/1"},
        {"kind": "crate", "quantity": 1},
    ]
    record = {"depot": depot, "from": "a", "to": "b", "day": day, "carrier": "haulier"}
    return record | {"status": "open", "lines": lines} | more


def rejected(rule: str) -> str:
    return f'space moves/ of alice: rule "{rule}" is not met'


def adopt(ledger: Recorder, text: str, earlier: str | None) -> None:
    """The partner must approve too, because it is among the writers of a space that changes."""
    ledger.adopt(text, "alice", "bob")
    ledger.group("alice", shows("_tables/rulebook", earlier))
    ledger.run("rulebook", "approve", "rulebook.toml", "--as", "haulier", "--dir", "haulier")
    ledger.group("alice", shows("_tables/rulebook", text + PINS))


def proposal(replaces: int, spaces: dict[str, list[str]], edition: int = 2) -> bytes:
    """Proposes new spaces of alice with these fields, and with a text that members never parse."""
    basis = digest("operation", b"rulebook basis\0" + u(64, replaces))
    encoded = basis + part("") + u(8, len(spaces))
    for prefix in spaces:
        encoded += part(prefix) + part("alice") + settings(["alice"]) + part(b"\1\0") + b"\0"
    if edition == 1:
        return b"\x3a" + encoded

    encoded += u(8, len(spaces))
    for prefix, fields in spaces.items():
        encoded += part(prefix) + u(8, len(fields))
        encoded += b"".join(part(field, 8) + b"\0" for field in fields)
    return b"\x3c" + encoded


def first_rulebook(ledger: Recorder) -> None:
    undeclared = "a rulebook with private fields must declare the fields of every public space"
    ledger.group(
        "alice",
        Case(proposal(0, {"a/": []}, edition=1), BAD_RULES, "a rulebook must have edition 2"),
        Case(proposal(0, {"a/": [], "b/": ["_private"]}), BAD_RULES, undeclared),
    )

    adopt(ledger, FIRST, None)
    ledger.do("alice", create("more/", "alice"), DENIED, GOVERNED)
    ledger.vote(by_vote(clear_space("people/")), DENIED, GOVERNED)
    ledger.group("haulier", creates("receipts/1", HELLO))


def numbers_and_cells(ledger: Recorder) -> None:
    ledger.group(
        "alice",
        creates("accounts/a", '{"overdraft":20}'),
        creates("accounts/b", '{"overdraft":0}'),
        creates("sites/old/1", HELLO),
    )

    def numbered(*records: dict[str, Any]) -> bytes:
        changes = {}
        for record in records:
            changes[f"moves/{record['depot']}/{record.get('number', '{number}')}"] = compact(record)
        return transact(changes)

    first = move("2024/HQ", "2024-11-30", 2)
    second = move("2024/HQ", "2024-12-31", 3, number=2)
    third = move("2024/HQ", "2024-12-01", 4)
    no_company = "carrier must exist in the list of companies"
    ledger.group(
        "bob",
        Case(numbered(first), DONE, "numbers 0=1;"),
        Case(numbered(move("2024/HQ", "2024-12-01", 19)), RULE, rejected("covered")),
        Case(numbered(first | {"carrier": "shop"}), RULE, rejected(no_company)),
        Case(numbered(second, third, move("2025", "2025-01-01", 5)), DONE, "numbers 1=3 2=1;"),
        shows("moves/2024/HQ/3", compact(third | {"number": 3})),
        shows(total_key(RECEIVED, "all,b\x1feur"), '{"total":14,"2024":9,"2025":5}'),
        shows(total_key(RECEIVED, "2024,b\x1feur"), '{"total":9,"2024-11":2,"2024-12":7}'),
        shows(total_key(TRIPS, "all,a\x1fhaulier\x1fopen"), '{"total":4}'),
        shows(total_key(SITES, "old/1"), '{"total":4}'),
    )

    def far(**more: object) -> bytes:
        return numbered(move("far", "2025-01-02", 0, lines=[], **more))

    digits = "a stated number can have at most 15 digits, because later records continue from it"
    ledger.group(
        "bob",
        Case(far(number=10**15), RESERVED, digits),
        Case(far(number=10**15 - 1)),
        Case(far(), DONE, f"numbers 0={10**15};"),
    )

    # The open keys of an update are numbered too.
    key = f"moves/far/{10**15}"
    one_set = (
        u(16, 1) + part('{"day":"2025-01-03"}') + part("{}") + u(16, 1) + b"\0" + part(key, 16)
    )
    changed = compact(move("far", "2025-01-03", 0, lines=[], number=10**15))
    result = f"numbers 0={10**15 + 1};\x1e{changed}"
    ledger.do("bob", b"\x34" + part(far()[1:] + one_set), DONE, result)

    statement = {"account": "b", "day": "2024-12-15"}
    ledger.command(f"submit --as alice put statements/1 {compact(statement)}")
    ledger.reads_record("get statements/1 --as bob", statement | {"month": 7, "balance": 9})

    refers = "the field lines.site of a record under moves/ refers to it"
    needed = "the open record moves/2024/HQ/1 still needs sites/old/1"
    ledger.group(
        "alice",
        Case(
            delete("sites/old/1"),
            FIXED,
            f"space sites/ of alice: the record cannot be deleted, because {refers}",
        ),
        Case(close("sites/old/"), UNMET, needed),
        Case(close("moves/2024/"), UNMET, "record moves/2024/HQ/1 is not finished"),
    )

    finished = {
        f"moves/2024/HQ/{number}": compact(record | {"number": number, "status": "done"})
        for number, record in enumerate([first, second, third], 1)
    }
    ledger.group("haulier", Case(transact(finished)), shows(total_key(PIECES, "b"), '{"total":12}'))
    close_year(ledger, finished)


def close_year(ledger: Recorder, finished: dict[str, str]) -> None:
    year = "moves/2024/"
    consent = advance(year, contents({key: (2, value) for key, value in finished.items()}))
    ledger.group("alice", waits(close(year), "alice,bob,haulier"), waits(consent, "bob,haulier"))
    ledger.group("bob", waits(consent, "haulier"))
    ledger.do("haulier", consent)
    ledger.make_book(year)

    ledger.group("bob", shows(total_key(PIECES, "b"), '{"total":12}'))
    line = "get moves/2024/HQ/2 --archive archive --genesis ledger/genesis.json --proof book.proof"
    assert ledger.run(*line.split()).strip() == finished["moves/2024/HQ/2"]
    ledger.proof("book.proof", "2024-12-31")


def protections(ledger: Recorder) -> None:
    (ledger.folder / "scan.txt").write_text("secret-scan\n")
    bill = {"seller": "alice", "buyer": "bob", "net": 98765.43, "contact": "secret-contact"}
    for number in (1, 2):
        ledger.command(f"submit --as bob put bills/{number} {compact(bill | {'fee': None})}")
    ledger.command("forget bills/2 --as bob")
    for_partner = {"seller": "alice", "buyer": "haulier", "net": 54321.09}
    ledger.command(f"submit --as alice put bills/3 {compact(for_partner)} --attach scan=scan.txt")
    ledger.command("submit --as alice put photos/1 {} --attach photo=scan.txt")
    ledger.confidential += ["98765.43", "54321.09"]

    def piece(space: str) -> str:
        [entry] = ledger.ask(f"list?prefix=alice/_documents/{space}/")["entries"]
        return str(entry["key"])

    lasting = "the rulebook does not declare all documents of this space as erasable"
    ledger.group(
        "alice",
        Case(forget(piece("bills")), FIXED, f"space alice/_documents/bills/ of alice: {lasting}"),
        Case(forget(piece("photos"))),
    )

    adopt(ledger, SECOND, FIRST + PINS)
    moved_fields(ledger)

    # A vote can clear the retired space, which then cannot return as a plain one.
    ledger.vote(by_vote(clear_space("people/")), result=b"")
    erased = "values under this prefix have been erased, so its space must be forgettable"
    ledger.do("alice", proposal(2, {"people/": []}), BAD_RULES, f"space people/: {erased}")

    # Bob's data is only what no other company writes or relies on.
    ledger.group("bob", creates("drafts/1", HELLO))
    kept = ledger.stored("bills/1")
    ledger.vote(by_vote(remove_account("bob")), result=b"")
    ledger.group(
        "alice", shows("drafts/1", None), shows("bills/1", kept), shows("notes/bob", HELLO)
    )


def moved_fields(ledger: Recorder) -> None:
    """The second rulebook has given `contact` to the seller, and has made it fixed."""
    of_bills = "space bills/ of alice: "
    stranded = (
        "this write could lose contact, which the rulebook has moved to other readers, so alice "
        "must make it or accept it as an agreement"
    )
    fixed = (
        "this would erase contact, which the rulebook has made fixed. Write the record's private "
        "fields again, which stores that one separately, and then erase them"
    )

    record = json.loads(ledger.stored("bills/1"))
    writer, parties, digits = record["_private"].pop("buyer,erasable").split("/")
    part_key = f"_private/{writer}/_fields/erasable/{parties}/bills/1/{digits}"
    refilled = json.loads(ledger.stored("bills/2")) | {"person": "Ada"}
    ledger.group(
        "bob",
        Case(put("bills/1", compact(record)), DENIED, of_bills + stranded),
        Case(forget(part_key), FIXED, of_bills + fixed),
        Case(put("bills/2", compact(refilled)), ERASED, of_bills + RESTORES),
    )


def agreement_with_a_partner(ledger: Recorder) -> None:
    propose = "agreement propose --with haulier set moves/2025/1 status=done --as alice"
    agreement = ledger.command(propose).strip()
    ledger.prove_query("agreements", "member=haulier", agreement)
    ledger.run("agreement", "accept", agreement, "--as", "haulier", "--dir", "haulier")

    ledger.group("bob", shows(total_key(PIECES, "b"), '{"total":18}'))
    ledger.prove_query("agreement", f"id={agreement}", "executed", "haulier")
    ledger.prove_query("agreement-terms", f"id={agreement}", "moves/2025/1")


def proofs(ledger: Recorder) -> None:
    bill = {"seller": "alice", "buyer": "bob", "net": 98765.43, "fee": None, "gross": 98765.43}
    ledger.reads_record("get bills/2 --as alice", bill)
    ledger.prove("record.proof", "disclose bills/3 --with-inputs --as alice", "54321.09")

    ledger.prove("totals.proof", "get accounts/b --totals --month 2024-11 --as bob", "balance")
    ledger.prove("pages.proof", "history --prefix notes/ --as bob", "notes/sale")
    ledger.prove_query("list", "prefix=names/", "names/frank")
    ledger.prove_query("history", "key=notes/sale", "bob/till")
    ledger.prove_query("diff", "prefix=receipts/&since=1", "haulier")
    ledger.prove_query("provenance", "key=moves/2025/1", "the carrier signs for the goods")
    ledger.prove_query("closings", "prefix=moves/", "moves/2024/")
    ledger.prove_query("erasures", "prefix=moves/")
    ledger.prove_query("spaces", "prefix=receipts/", "haulier")
    ledger.prove_query("rules", "prefix=moves/", "company(")

    alice = ledger.key("alice").hex()
    fields = "_private/alice/_fields/lasting/alice,haulier/"
    ledger.prove_query("confidential", f"key={fields}&reader={alice}", fields, alice)
    ledger.prove_query("reading-keys", f"keys={alice}", alice)
    ledger.prove_query("signatures", f"keys={alice}", alice)

    scan = sha256(b"secret-scan\n").hexdigest()
    ledger.prove("document.proof", "file get bills/3 --out scan.txt --as bob", scan)
