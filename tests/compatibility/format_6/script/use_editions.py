"""Uses revision 3 of the language, and puts the first rulebook of edition 2 into effect.

The ledger never parses a rulebook's text, so these proposals state only their edition.
"""

from collections.abc import Iterable, Sequence

from recorder import (
    BAD_RULES,
    CREATED,
    DONE,
    NEEDS_VOTE,
    RULE,
    Case,
    Recorder,
    by_vote,
    create,
    delete,
    put,
    transact,
)
from use_numbers import remove
from use_requests import waits
from use_rulebooks import Proposal, declare, propose
from use_rules import create_ruled, proposal, set_rules

from consortium.encoding import part, u

UNDECLARED = 21
NO_DECLARATION = "the key lies in no space of the rulebook in effect"
TERMS = "_tables/rulebook,terms"
MARK = "#private-fields"
PUBLIC_FIELDS = {
    "private and unknown fields must not be sent as plain text": (
        'new == null || new.all(f, f in ["_private"])'
    )
}
RETAINED = PUBLIC_FIELDS | {"retained": "onForget(timestamp(now) >= written + duration('1d'))"}
SPACES = {
    "bob/notes/": declare("bob/notes/", "bob", "bob"),
    "deals/": declare("deals/", "carol", "carol", MARK, rules=PUBLIC_FIELDS),
    "moves/": declare("moves/", "alice", "everybody"),
    "people/": declare("people/", "alice", "alice", erases=True),
    "visits/": declare("visits/", "carol", "carol", MARK, rules=RETAINED),
}

TRUE = [
    "[round(2.5, 0), round(-2.5, 0), round(1 / 8, 2), round(10 / 0.3, 1)] == [3, -3, 0.13, 33.3]",
    "date(timestamp('2027-06-30T23:30:00Z'), 'GMT0BST,M3.5.0/1,M10.5.0') == '2027-07-01'",
    "date(0, 'EST5') == '1969-12-31' && addDays('2028-02-28', 2) == '2028-03-01'",
    "written('greeting') <= timestamp(now) && written(key) == null && written('sale') == null",
]
ERRORS = {
    "round(1, 19) > 0": "round() takes 0 to 18 decimal places",
    "round(1 / 0, 2) > 0": "a number is divided by zero",
    "round(1e37, 2) > 0": "a calculation needs more than 38 digits",
}


def declarations(prefixes: Iterable[str], totals: Sequence[bytes] = ()) -> bytes:
    """Declares spaces that take any value."""
    spaces = [part(prefix) + b"\0" for prefix in prefixes]
    encoded = u(8, len(spaces)) + b"".join(spaces)
    if totals:
        encoded += u(8, len(totals)) + b"".join(totals)
    return encoded


def language(ledger: Recorder) -> None:
    rules = {str(number): source for number, source in enumerate(TRUE)}
    ledger.group("alice", Case(create_ruled("language/", rules, "alice")), Case(delete("sale")))
    ledger.do("alice", put("language/1", "1"), DONE, CREATED)

    for number, (source, error) in enumerate(ERRORS.items()):
        prefix = f"error{number}/"
        ledger.do("alice", create_ruled(prefix, {"r": source}, "alice"))
        rejection = f'space {prefix} of alice: rule "r" failed: {error}'
        ledger.do("alice", put(prefix + "1", "1"), RULE, rejection)

    for source in ("round(1 / 3 * 3, 2) > 0", "date(now, 'Europe/London') > ''"):
        invalid = create_ruled("invalid/", {"r": source}, "alice")
        ledger.do("alice", invalid, BAD_RULES, "the rules do not compile")


def first_proposal(ledger: Recorder) -> Proposal:
    return Proposal(
        ledger,
        "alice",
        0,
        list(SPACES.values()),
        [SPACES["deals/"], SPACES["visits/"]],
        required="alice bob",
        affected="carol",
        needs_vote=True,
        declarations=declarations(SPACES),
    )


def first_rulebook(ledger: Recorder) -> None:
    # Alice reserves neither the existing spaces nor bob's prefix.
    withdrawn = first_proposal(ledger)
    reserved = ledger.client.get(TERMS + ",alice").value
    assert reserved and reserved[8:] == declarations(["moves/", "people/"])
    ledger.refuses("bob", put("moves/1", "early"), "not in effect yet")
    ledger.do("alice", withdrawn.reject)
    assert ledger.client.get(TERMS + ",alice").value is None

    # A member orders an undeclared value only if it does not know the declarations yet.
    first = first_proposal(ledger)
    outside = transact({"outside": "x"})
    ledger.group("bob", waits(first.approve, "alice and 1 more"))
    ledger.group("carol", waits(first.approve, "alice"))
    ledger.group(
        "alice",
        Case(first.approve, DONE, "in effect as version 1"),
        Case(put("language/2", "1"), UNDECLARED, NO_DECLARATION),
        Case(outside, UNDECLARED, NO_DECLARATION),
        Case(proposal(["bob"], outside), UNDECLARED, NO_DECLARATION),
        Case(delete("greeting")),
    )
    assert ledger.client.get(TERMS).value == b"\xff" * 8 + declarations(SPACES)
    assert ledger.client.get(TERMS + ",alice").value is None
    ledger.refuses("alice", outside, "no space of the rulebook")

    # A declared space must also exist, and shared tables need no declaration.
    ledger.group(
        "bob",
        Case(remove("bob/notes/")),
        Case(put("bob/notes/1", "x"), UNDECLARED, NO_DECLARATION),
        Case(create("_tables/bob/", "bob")),
    )
    ledger.do("bob", transact({"_tables/bob/note": "x"}), DONE, "c1")

    no_return = "the rulebook in effect has edition 2, and a ledger cannot return to 1"
    ledger.do("alice", propose(1, []), BAD_RULES, no_return)
    stricter = set_rules("deals/", 1, PUBLIC_FIELDS | {"anything": "true"})
    only_rulebook = "only a rulebook or a vote can change the rules of a space with private fields"
    ledger.do("carol", stricter, NEEDS_VOTE, f"space deals/ of carol: {only_rulebook}")
    ledger.vote(by_vote(stricter), DONE, b"")
