"""Uses each construct and each error that revision 2 has added to the language of rules."""

from recorder import (
    BAD_RULES,
    CREATED,
    DONE,
    RULE,
    Case,
    Recorder,
    by_vote,
    create,
    put,
    terms,
    transact,
)
from use_closings import close, confirm, forget
from use_rules import TRUE, VALUE, Agreement, create_ruled, set_rules

ADDED = [
    "0.1 + 0.2 == 0.3 && new.price * -2 == -25 && new.price > 12 && 5e2 in {500: 1}",
    "int(new.price) == 12 && string(new.price) == '12.5' && decimal(1.25e1, 2) == 1250",
    "new.list.exists_one(x, x > 1) && new.list.filter(x, x > 1) == [2]",
    "new.list.map(x, x * 2) == [2, 4] && new.list.map(x, x > 1, -x) == [-2]",
    "[1, 0.25, 0.75].sum() == 2 && ['b', 2, 'b', 2.0].distinct() == ['b', 2]",
    "key.split('/') == ['language', '1'] && 'éab'.substring(1) + key.substring(0, 1) == 'abl'",
    r"key.matches(r'^(?:[a-z]{2,8}|x+)/\d*\S?$') && !key.matches(r'\s|\W\W|[^\w/]')",
    "int(timestamp('2023-11-14T23:13:20.9+01:00')) == 1700000000 && timestamp(now) > timestamp(0)",
    "string(timestamp('2024-03-01') - duration('1ms')) == '2024-02-29T23:59:59.999Z'",
    "timestamp('2100-03-01') - timestamp('2100-02-28') == duration('23h59m') + duration('60s')",
    "[timestamp(1700000000)].all(t, [t.getFullYear(), t.getMonth(), t.getDate()] == [2023,10,14])",
    "[timestamp(0).getDayOfWeek(), timestamp(-1).getHours(), duration('1.5d').getHours()]"
    " == [4, 23, 36]",
    "signers == ['alice'] && changes == [{'key': key, 'old': null, 'new': new}]",
]
"""Expressions that are true for `VALUE`, as are those of revision 1."""

ERRORS = {
    "old.x": "selecting a field cannot be applied to null (old)",
    "new.n < 'a'": "'<' cannot be applied to an integer (new.n) and a string",
    "new.price / 2 > 0": "'/' cannot be applied to a decimal number (new.price) and an integer",
    "new['n'].matches('a')": "matches() cannot be applied to an integer (new[...])",
    "decimal(new.price, 0) > 0": "new.price cannot be converted to an integer exactly",
    "1e37 + 0.1 > 0": "a calculation needs more than 38 digits",
    "timestamp(key) != null": "key is not a valid date or timestamp",
    "duration(key + '') != null": "a string is not a valid duration",
    "timestamp('9999-12-31') + duration('1d') != null": "a timestamp or duration is out of range",
    "key.substring(99) != ''": "an index is outside its string",
    "new.list.all(a, " * 14 + "true" + ")" * 14: "the operation has used up its steps",
}
"""An expression for each new or reworded error, with the error's text."""


def language(ledger: Recorder) -> None:
    true = {f"t{n}": it for n, it in enumerate(TRUE + ADDED)}
    errors = {f"e{n}": f"key != 'errors/{n}' || {it}" for n, it in enumerate(ERRORS)}
    computed = create_ruled("computed/", {"a": "key.matches(key)"}, "alice")
    ledger.group(
        "alice",
        Case(create_ruled("language/", true, "alice")),
        Case(create_ruled("errors/", errors, "alice")),
        Case(computed, BAD_RULES, "the rules do not compile"),
    )
    failed = 'space errors/ of alice: rule "e{}" failed: {}'.format
    ledger.group(
        "alice",
        Case(put("language/1", VALUE), DONE, CREATED),
        *(
            Case(put(f"errors/{n}", VALUE), RULE, failed(n, it))
            for n, it in enumerate(ERRORS.values())
        ),
    )


def transactions(ledger: Recorder) -> None:
    """Uses rules about a whole transaction, which are evaluated only for its first key."""
    rules = {
        "the entries balance": "changes.map(c, c.new.amount).sum() == 0",
        "two sign": "signers == ['alice', 'bob/shop']",
    }
    ledger.do("alice", create_ruled("journal/", rules, "alice"))
    unmet = 'space journal/ of alice: rule "{}" is not met'.format
    debit, credit = {"journal/1": '{"amount":-0.10}'}, {"journal/2": '{"amount":1e-1}'}
    balanced = transact(debit | credit | {"receipt": "not JSON"})
    ledger.group(
        "alice",
        Case(transact(debit), RULE, unmet("the entries balance")),
        Case(balanced, RULE, unmet("two sign")),
    )
    deal = Agreement(ledger, "alice", ["bob"], balanced)
    ledger.do("shop", deal.accept, DONE, f"executed {ledger.key('alice').hex()} alice,bob/shop")


def erasure(ledger: Recorder) -> None:
    rules = {"kept for a year": "onForget(timestamp(now) > written + duration('365d'))"}
    unfit = "a rule about erasure needs a forgettable space that keeps all versions"
    ledger.group(
        "alice",
        Case(create_ruled("kept/", rules, "alice"), BAD_RULES, unfit),
        Case(b"\x11" + terms("brief/", "alice", keep=(1, 0), erases=True)),
        Case(set_rules("brief/", 0, rules), BAD_RULES, unfit),
        Case(create("kept/", "alice", erases=True)),
        Case(set_rules("kept/", 0, rules)),
    )
    ledger.vote(by_vote(set_rules("brief/", 0, rules)), DONE, b"")
    for key in ("kept/1", "kept/2"):
        ledger.command(f"submit --as alice put {key} retained")
    unmet = 'space kept/ of alice: rule "kept for a year" is not met'
    ledger.do("alice", forget("kept/1"), RULE, unmet)
    ledger.vote(by_vote(forget("kept/1")), DONE, b"")

    # The rule also protects a frozen key, and one that has been dropped.
    ledger.do("alice", close("kept/"))
    ledger.do("alice", forget("kept/2"), RULE, unmet)
    confirm(ledger, "kept/", *ledger.members)
    ledger.do("alice", forget("kept/2"), RULE, unmet)
