"""Uses business rules, postponed operations and agreements."""

import json
import time

from recorder import (
    AGREEMENT,
    BAD_RULES,
    COSTLY,
    CREATED,
    DENIED,
    DONE,
    EFFECTIVE,
    NEEDS_VOTE,
    REPLACED,
    RULE,
    UNMET,
    Case,
    Recorder,
    by_vote,
    change,
    delete,
    put,
    terms,
    transact,
)

from consortium import format3
from consortium.crypto import digest
from consortium.encoding import part, u
from consortium.records import Query

INVOICES = {
    "a new invoice is due and names an order": (
        'old != null || (new.status == "due" && get("orders/" + new.order) != null)'
    ),
    "only the bank marks an invoice paid": (
        'old == null || new.status == old.status || (new.status == "paid" && signed("bob"))'
    ),
    "the amount never changes": "old == null || new.cents == old.cents",
}
WEAKER = "changing or removing a rule requires a vote of the members"

TRUE = [
    "1 + 2 * 3 - 4 / 2 % 3 == 5 && [-7 / 2, -7 % 2, 0x1e] == [-3, -1, 30] // a comment",
    "(false ? 1 : true ? 2 : 3) == 2 && !(1 > 2) && 'b' >= 'a' && false < true && 2 <= 2",
    r"""'\x41\101\u00e9' + r'\n' + '''it's''' == "AAé\\nit's" """,
    "size('né') == 2 && [1, 2,].size() == 2 && {'a': [1]} == {'a': [1]} && 1 != '1'",
    "2 in [1] + [2] && 'n' in new && !(dyn(1) in {}) && has(new.n) && new['list'][0] == 1",
    "key.startsWith('language/') && key.endsWith('1') && key.contains('age')",
    "int('-12') == -12 && string(12) + string(true) == '12true' && decimal(new.price, 2) == 1250",
    "new.list.all(x, [2, 3].exists(y, y == x + 1)) && (1 / 0 == 1 || true)",
    "now > 1700000000 && height > 1 && signed('alice') && !signed('everybody')",
    "get(key) == null && after(key).n == 3 && old == null",
]
"""Expressions that use every construct of the language, and are true for `VALUE`."""
VALUE = '{"n": 3, "price": 12.50, "list": [1, 2]}'

ERRORS = {
    "new.x": 'the field "x" is missing',
    "old.x": "selecting a field cannot be applied to null",
    "new.n < 'a'": "'<' cannot be applied to a string",
    "new.price > 1": "a number is not a 64-bit integer",
    "get('people/1').x": "the content of a confidential or forgettable value cannot be read",
    "9223372036854775807 + 1 > 0": "a result does not fit into a 64-bit integer",
    "1 % 0 == 0": "a number is divided by zero",
    "[true][1]": "an index is outside its list",
    "{1: true, 1: true}[1]": "a map has the same key twice",
    "decimal('1.005', 2) > 0": "a value cannot be converted to an integer exactly",
    "get('greeting').x": "the value of another key is not valid JSON (at byte 0)",
    "new.list.all(a, " * 14 + "true" + ")" * 14: "the operation has used up its steps",
}
"""An expression for each error, with the error's text."""


def create_ruled(prefix: str, rules: dict[str, str], *writers: str) -> bytes:
    return b"\x18" + terms(prefix, *writers) + b"\1" + part(format3.rule_set(rules)) + b"\0"


def set_rules(prefix: str, replaces: int, rules: dict[str, str]) -> bytes:
    return b"\x19" + part(prefix) + u(32, replaces) + part(format3.rule_set(rules))


def invoice(status: str, cents: int = 500, order: str = "17") -> bytes:
    return put("invoices/1", f'{{"order":"{order}","status":"{status}","cents":{cents}}}')


def business_rules(ledger: Recorder) -> None:
    of_invoices = "space invoices/ of alice: "
    unmet = [f'{of_invoices}rule "{message}" is not met' for message in INVOICES]
    failed = f'{of_invoices}rule "{next(iter(INVOICES))}" failed: the new value '
    ledger.do("alice", create_ruled("invoices/", INVOICES, "alice", "bob"))
    ledger.group(
        "alice",
        Case(invoice("due"), RULE, unmet[0]),
        Case(put("orders/17", "{}"), DONE, CREATED),
        Case(invoice("due"), DONE, CREATED),
        Case(invoice("paid"), RULE, unmet[1]),
        Case(invoice("due", 5), RULE, unmet[2]),
        Case(put("invoices/2", "[1,]"), RULE, failed + "is not valid JSON (at byte 3)"),
        Case(
            put("invoices/2", '{"a":1,"a":2}'),
            RULE,
            failed + "has the same field twice (at byte 13)",
        ),
        Case(
            put("invoices/2", "[" * 33),
            RULE,
            failed + "is nested more than 32 levels deep (at byte 32)",
        ),
        Case(
            put("invoices/2", "null"),
            RULE,
            failed + "is null, which is reserved for a key without a value (at byte 4)",
        ),
        Case(set_rules("invoices/", 1, {"a": "1 +"}), BAD_RULES, "the rules do not compile"),
        Case(
            set_rules("invoices/", 0, INVOICES),
            UNMET,
            of_invoices + "its current rules have the number 1, not 0",
        ),
        Case(set_rules("invoices/", 1, {}), NEEDS_VOTE, of_invoices + WEAKER),
    )
    paid = ledger.do("shop", invoice("paid"), DONE, REPLACED)
    tables = set_rules("_tables/carol/", 0, {"a": "true"})
    ledger.do("carol", tables, BAD_RULES, "shared tables cannot have rules")

    ledger.do("alice", set_rules("invoices/", 1, INVOICES | {"keys are short": "size(key) < 12"}))
    ledger.do("alice", invoice("paid"), DONE, REPLACED)
    ledger.prove_query(Query("rules", b"invoices/", at=paid.height), "the amount never changes")
    ledger.prove_query(Query("provenance", b"invoices/1", 3), "keys are short")

    # Joint owners weaken the rules that they have set together.
    ledger.group("alice", Case(b"\x11" + terms("pact/", "bob")), Case(change("pact/", "alice,bob")))
    for operation in (set_rules("pact/", 0, {"never": "false"}), set_rules("pact/", 1, {})):
        ledger.do("alice", operation, DONE, "waiting for bob")
        ledger.do("bob", operation)
    ledger.do("bob", put("pact/1", "x"), DONE, CREATED)

    # They lose that right for good when one of them leaves.
    changes = [set_rules("pact/", 2, {"never": "false"}), change("pact/", "alice")]
    for operation, recorded in zip(changes, ["alice,bob", None], strict=True):
        ledger.do("alice", operation, DONE, "waiting for bob")
        ledger.do("bob", operation)
        proof = ledger.client.page(Query("rules", b"pact/")).proof
        shown = f'"joint_owners":{json.dumps(recorded)}'
        ledger.save_proof(f"{'joint' if recorded else 'erased'}.proof", proof, shown)
    ledger.do("alice", change("pact/", "alice,bob"))
    ledger.do("bob", set_rules("pact/", 3, {}), NEEDS_VOTE, "space pact/ of alice,bob: " + WEAKER)


def changes_within_a_block(ledger: Recorder) -> None:
    # The block postpones the write that follows new rules, and the signer's next one with it. The
    # second copy of the group repeats the first transaction, and executes the others.
    cases = [
        Case(create_ruled("new/", {"a": "true"}, "everybody")),
        Case(put("new/1", "x"), DONE, CREATED),
        Case(put("after-postponed", "x"), DONE, CREATED),
    ]
    group = ledger.numbered(it.operation for it in cases)
    assert [ledger.post("alice", group), ledger.post("alice", group)] == [1, 3]
    heights = [ledger.check("alice", *it).height for it in zip(group, cases, strict=True)]
    assert heights[0] < heights[1] == heights[2]

    # An empty set stops no write if the prefix had no rules.
    ledger.group(
        "alice",
        Case(b"\x11" + terms("free/", "alice")),
        Case(set_rules("free/", 0, {})),
        Case(put("free/1", "x"), DONE, CREATED),
    )

    # A second change within a minute rejects such a write, and so does any change for a vote.
    changed = "space {} of alice: its rules have changed in this block".format
    ledger.group(
        "alice",
        Case(set_rules("new/", 1, {"a": "true", "b": "true"})),
        Case(put("new/2", "x"), RULE, changed("new/")),
        Case(create_ruled("weak/", {"never": "false"}, "everybody")),
        Case(ledger.open_ballot(by_vote(put("weak/1", "x"))), RULE, changed("weak/")),
        Case(
            b"\x14" + part("weak/"),
            NEEDS_VOTE,
            "space weak/ of alice: removing a space that has rules requires a vote of the members",
        ),
    )
    ledger.vote(by_vote(set_rules("weak/", 1, {"always": "true"})), DONE, b"")
    ledger.vote(by_vote(b"\x14" + part("weak/")), DONE, b"")

    # Joint owners gain no right to weaken the rules that a vote has set for them.
    ledger.do("alice", change("free/", "alice,bob"))
    ledger.vote(by_vote(set_rules("free/", 1, {"always": "true"})), DONE, b"")
    ledger.do("bob", set_rules("free/", 2, {}), NEEDS_VOTE, "space free/ of alice,bob: " + WEAKER)


def language(ledger: Recorder) -> None:
    errors = {f"e{n}": f"key != 'errors/{n}' || {it}" for n, it in enumerate(ERRORS)}
    ledger.group(
        "alice",
        Case(create_ruled("language/", {f"t{n}": it for n, it in enumerate(TRUE)}, "alice")),
        Case(create_ruled("errors/", errors, "alice")),
        Case(create_ruled("long/", {"reads": "new.all(x, get('long') != null)"}, "alice")),
        Case(put("long", '"' + "x" * 100_000 + '"'), DONE, CREATED),
    )
    failed = 'space errors/ of alice: rule "e{}" failed: {}'.format
    costly = (
        "the operation touches too many keys or too much stored data: split it into smaller ones"
    )
    ledger.group(
        "alice",
        Case(put("language/1", VALUE), DONE, CREATED),
        *(
            Case(put(f"errors/{n}", VALUE), RULE, failed(n, it))
            for n, it in enumerate(ERRORS.values())
        ),
        Case(put(b"errors/\xff", VALUE), RULE, failed(0, "the key is not valid UTF-8")),
        # Reading the long value 50 times exceeds 4 MiB. The padding pays for the steps.
        Case(put("long/1", str([0] * 50) + " " * 45_000), COSTLY, costly),
        Case(delete("long")),
    )


def proposal(parties: list[str], transaction: bytes, seconds: int = 90 * 86_400) -> bytes:
    return (
        b"\x1c"
        + u(8, len(parties))
        + b"".join(map(part, parties))
        + u(32, seconds)
        + part(transaction)
    )


class Agreement:
    """An agreement that `signer` has proposed, with the operations that answer it."""

    def __init__(
        self, ledger: Recorder, signer: str, parties: list[str], agreed: bytes, seconds: int = 3600
    ) -> None:
        operation = proposal(parties, agreed, seconds)
        [result] = ledger.group(signer, Case(operation, DONE, None))
        self.id = digest(
            "operation", b"agreement\0" + ledger.key(signer) + u(64, result.height) + operation
        )
        assert result.value.decode() == self.id.hex()
        self.accept, self.reject = b"\x1d" + self.id + part(agreed), b"\x1e" + self.id


def agreements(ledger: Recorder) -> None:
    signed = {"all sign": 'signed("alice") && signed("bob") && signed("carol")'}
    ledger.do("alice", create_ruled("contracts/", signed, "alice"))
    order = transact({"contracts/1": "100 chairs"}, {"contracts/1": None})
    deal = Agreement(ledger, "alice", ["bob", "carol"], order)
    late = Agreement(ledger, "alice", ["bob"], order)
    ledger.group(
        "dave",
        Case(deal.accept, DENIED, "the signer is not a party to the agreement"),
        Case(
            deal.reject, DENIED, "the signer is neither the proposer nor a party to the agreement"
        ),
        Case(b"\x1e" + bytes(32), AGREEMENT, "no agreement has this id"),
    )
    ledger.do("shop", deal.accept, DONE, "waiting for carol")
    other = b"\x1d" + deal.id + part(transact({"contracts/1": "1 chair"}))
    ledger.group(
        "carol",
        Case(other, AGREEMENT, "the agreement has another transaction"),
        Case(deal.accept, DONE, f"executed {ledger.key('alice').hex()} alice,bob/shop,carol"),
        Case(deal.accept, AGREEMENT, "the agreement has already executed"),
    )
    ledger.group(
        "bob",
        Case(late.accept, UNMET, "condition 0 does not hold"),
        Case(late.reject),
        Case(late.accept, AGREEMENT, "the agreement was rejected"),
    )
    ledger.reads("get contracts/1", "100 chairs")
    ledger.prove_query(Query("agreement", deal.id), "executed", "bob/shop")

    simple = transact({"agreed": "x"})
    brief = Agreement(ledger, "alice", ["bob"], simple, seconds=1)
    time.sleep(1.1)
    ledger.do("bob", brief.accept, AGREEMENT, "the agreement has expired")

    ledger.name_client("bob", "temporary")
    void = Agreement(ledger, "temporary", ["bob"], simple)
    ledger.do("temporary", void.accept, DENIED, "the proposer cannot accept for another party")
    ledger.do("bob", b"\0\x14" + part("temporary"), DONE, EFFECTIVE)
    lost = "the proposer's key has lost its name, so the agreement must be proposed again"
    ledger.group("bob", Case(void.accept, AGREEMENT, lost), Case(void.reject))

    unnamed = "only a member or a named client can propose an agreement"
    ledger.do("stranger", proposal(["bob"], simple), DENIED, unnamed)
    twice = ledger.group(
        "alice",
        Case(proposal(["carol"], simple), DONE, None),
        Case(proposal(["carol"], simple), AGREEMENT, "this block already has the same proposal"),
        Case(
            proposal(["nemo"], simple), AGREEMENT, "nemo is neither a member nor a member's client"
        ),
        Case(
            proposal(["alice"], simple),
            AGREEMENT,
            "alice is the proposer, which accepts by proposing: name only the other parties",
        ),
        Case(
            proposal([f"bob/{it * 60}" for it in "wxyz"], simple),
            AGREEMENT,
            "the names of an agreement's signers can have at most 255 bytes together",
        ),
        Case(
            proposal(["bob"], transact({"_tables/carol/1": "x"})),
            AGREEMENT,
            "an agreement cannot change a shared table",
        ),
        Case(
            proposal(["bob"], transact({"people/1": None})),
            AGREEMENT,
            "space people/ of alice: an agreement cannot change a forgettable space",
        ),
    )[0]
    ledger.do("alice", b"\x1e" + bytes.fromhex(twice.value.decode()))


def leave_open(ledger: Recorder) -> bytes:
    """Proposes an agreement that only one of its two parties accepts, and returns its id."""
    waiting = Agreement(ledger, "alice", ["bob", "carol"], transact({"contracts/2": "x"}))
    ledger.do("bob", waiting.accept, DONE, "waiting for carol")
    ledger.prove_query(Query("agreements", b"carol"), waiting.id.hex(), "open")
    ledger.expected["open_agreement"] = waiting.id.hex()
    return waiting.id
