"""Declares a total of each kind, changes it in every way, and guards an acceptance with it."""

from hashlib import sha256

from recorder import (
    ABSENT,
    AGREEMENT,
    BAD_RULES,
    CREATED,
    DENIED,
    DONE,
    REPLACED,
    RESERVED,
    RULE,
    UNMET,
    Case,
    Recorder,
    by_vote,
    delete,
    put,
    transact,
)
from use_closings import close, confirm
from use_editions import SPACES, declarations
from use_erasures import has_count
from use_numbers import has_version
from use_requests import waits
from use_rulebooks import Proposal, declare, propose
from use_rules import Agreement
from use_spaces import TABLES
from use_updates import accept, fields, proposed, signed_by, update, values

from consortium.encoding import part, u
from consortium.format3 import Transaction

OTHER_TERMS = "the agreement has another transaction"
COUNTING = (
    "the rulebook has changed a total that this operation reads, and the members are still "
    "counting it: try again later"
)


def total(kind: int, *names: str, places: int = 0, has_condition: bool = False) -> bytes:
    encoded_names = b"".join(part(name, 8) for name in names)
    return part("moves/") + u(8, kind, places, has_condition) + encoded_names


def key_of(definition: bytes, group: str) -> str:
    digits = sha256(b"total\0" + definition).hexdigest()
    return f"_tables/total,{digits[:32]},{group}"


SUM = total(0, "to", "amount", places=2)
OPEN = total(1, "to", "state", "open", has_condition=True)
WRITES = total(2, "to")
HIGHEST = total(3)
LIMIT = {"limit": f"new == null || after('{key_of(SUM, '')}' + new.to).total <= 100"}
MOVES = declare("moves/", "alice", "everybody", rules=LIMIT)


def move(group: str, amount: str, state: str = "open") -> str:
    return f'{{"to":"{group}","amount":{amount},"state":"{state}"}}'


def shows(definition: bytes, group: str, figure: str | None) -> Case:
    get = b"\2" + part(key_of(definition, group))
    if figure is None:
        return Case(get, ABSENT)
    return Case(get, DONE, f'{{"total":{figure}}}')


def figures(ledger: Recorder) -> None:
    # The members count these records afterwards. Only the first two have a valid amount.
    amounts = ("60.5", "-5e-1", "0.001", '"7"', "92233720368547758.08")
    earlier = {f"moves/old/{number}": move("a", amount) for number, amount in enumerate(amounts)}
    earlier |= {"moves/old/text": "text", "moves/old/8": '{"to":1}', "moves/old/9": "{}"}
    ledger.group("alice", Case(transact(earlier)), Case(delete("moves/old/9")))

    second = Proposal(
        ledger,
        "alice",
        1,
        [MOVES],
        [SPACES["moves/"]],
        required="alice",
        affected="bob carol",
        declarations=declarations(["moves/"], [SUM, OPEN, WRITES, HIGHEST]),
    )
    ledger.group("alice", waits(second.approve, "bob,carol"))
    ledger.group("bob", waits(second.approve, "carol"))
    ledger.group(
        "carol",
        Case(second.approve, DONE, "in effect as version 2"),
        Case(has_version(key_of(SUM, "a"), 0).operation, RESERVED, COUNTING),
        shows(WRITES, "a", None),
    )

    too_much = 'space moves/ of alice: rule "limit" is not met'
    ledger.group(
        "bob",
        shows(SUM, "a", "60.00"),
        shows(OPEN, "a", "5"),
        shows(HIGHEST, "old/", "9"),
        Case(put("moves/1", move("a", "40.01")), RULE, too_much),
        Case(put("moves/1", move("a", "40")), DONE, CREATED),
        Case(transact({"moves/2": move("a", "5"), "moves/3": move("a", "-5")})),
        Case(put("moves/3", move("b", "-5")), DONE, REPLACED),
        shows(SUM, "a", "105.00"),
        shows(SUM, "b", "-5.00"),
        Case(
            update(fields(["moves/3"], '{"state":"paid"}')), DONE, values(move("b", "-5", "paid"))
        ),
        shows(OPEN, "b", None),
        Case(delete("moves/3")),
        shows(SUM, "b", None),
        shows(WRITES, "b", "3"),
        shows(HIGHEST, "", "3"),
        Case(put("moves/4", move("nobody", "0")), DONE, CREATED),
        Case(transact({key_of(SUM, "a"): None}), DENIED, TABLES),
    )


def reserved_numbers(ledger: Recorder) -> None:
    """A proposal can raise the highest number by at most its number of changes."""
    for number, reserved in ((3, None), (2, "2")):
        changes = {"moves/next/1": "{}", f"moves/next/{number}": "{}"}
        deal = Agreement(ledger, "alice", ["bob"], transact(changes))
        ledger.group("bob", Case(deal.reject), shows(HIGHEST, "next/", reserved))


def guards(ledger: Recorder) -> None:
    changes = {"moves/5": move("b", "1")}
    deal = Agreement(ledger, "alice", ["bob"], transact(changes))
    counter = key_of(WRITES, "b")
    entry = ledger.client.entry(counter)
    assert entry and entry.version

    def guarded(versions: dict[str, int], absent: str = "_by/ann") -> bytes:
        return (
            b"\x1d" + deal.id + part(Transaction.of(changes, {absent: None}, versions).to_bytes())
        )

    unwritten = {f"unwritten/{number}": 0 for number in range(63)}
    most = unwritten | {counter: entry.version}
    executed = f"executed {ledger.key('alice').hex()} alice,bob"
    ledger.group(
        "shop",
        Case(guarded(unwritten | {counter: 0}), UNMET, "guard 63 does not hold"),
        Case(guarded(most | {"one more": 0}), AGREEMENT, OTHER_TERMS),
        Case(guarded({}, "not a version"), AGREEMENT, OTHER_TERMS),
        Case(guarded(most), DONE, executed + "/shop"),
        shows(SUM, "b", "1.00"),
    )
    signed_by(ledger, "moves/5", "alice,bob/shop/ann")

    paid = fields(["moves/5"], '{"state":"paid"}')
    agreement = proposed(ledger, "alice", ["bob"], update(paid))

    def accept_at(version: int) -> bytes:
        return accept(agreement, update(paid, ordinary=has_version(counter, version).operation))

    ledger.group(
        "bob",
        Case(accept_at(entry.version), UNMET, "guard 0 does not hold"),
        Case(accept_at(entry.version + 1), DONE, executed + values(move("b", "1", "paid"))),
    )


def removals(ledger: Recorder) -> None:
    """A vote takes records out of the totals, but a closing does not."""
    ledger.do("stranger", transact({"moves/5": move("b", "2"), "moves/6": move("c", "3")}))
    ledger.vote(by_vote(b"\x17" + part("")), DONE, b"")
    ledger.do("alice", close("moves/old/"))
    confirm(ledger, "moves/old/", *ledger.members)

    with_count = propose(2, [MOVES], [MOVES], declarations(["moves/"], [total(1, "to")]))
    too_late = "space moves/: a new total cannot count the records that have been closed"
    ledger.group(
        "alice",
        shows(SUM, "a", "105.00"),
        shows(SUM, "b", None),
        shows(SUM, "c", None),
        shows(WRITES, "c", "2"),
        shows(HIGHEST, "", "6"),
        has_count("people/1", 3),
        Case(with_count, BAD_RULES, too_late),
    )
