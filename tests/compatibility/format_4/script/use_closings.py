"""Closes prefixes, confirms and cancels closings, and erases frozen keys."""

from typing import Any

from recorder import (
    ABSENT,
    CLOSED,
    CREATED,
    DENIED,
    DONE,
    FIXED,
    NO_SPACE,
    REPLACED,
    RESERVED,
    TIMEOUT_SECONDS,
    UNMET,
    Case,
    Recorder,
    by_vote,
    change,
    create,
    delete,
    put,
    transact,
)
from use_rules import Agreement, create_ruled, proposal

from consortium.encoding import part
from consortium.format3 import Transaction
from consortium.records import Query


def close(prefix: str) -> bytes:
    return b"\x30" + part(prefix)


def forget(key: str) -> bytes:
    return b"\x13" + part(key)


def closed(operation: bytes, prefix: str) -> Case:
    return Case(operation, CLOSED, f"prefix {prefix} is closed")


def closing(ledger: Recorder, prefix: str) -> dict[str, Any]:
    """Returns the closing of `prefix`, or an empty dictionary if there is none."""
    found = ledger.api.ask(f"/v1/closings?prefix={prefix}", TIMEOUT_SECONDS)["closings"]
    return dict(found[0]) if found else {}


def confirmation(ledger: Recorder, prefix: str, location: str) -> bytes:
    content = bytes.fromhex(closing(ledger, prefix)["content"])
    return b"\x31" + part(prefix) + content + part(location, 8)


def confirm(ledger: Recorder, prefix: str, *members: str) -> None:
    for member in members:
        ledger.do(member, confirmation(ledger, prefix, f"the archive of {member}"))


def phases(ledger: Recorder) -> None:
    """Takes one prefix through all phases, and tries to read and write it in each."""
    year = "ledgers/2024/"
    ledger.group(
        "alice",
        Case(create("ledgers/", "alice")),
        Case(put(year + "1", "due"), DONE, CREATED),
        Case(put(year + "1", "paid"), DONE, REPLACED),
        Case(put(year + "22", "void"), DONE, CREATED),
        Case(delete(year + "22")),
        Case(put("ledgers/2025/1", "due"), DONE, CREATED),
        Case(create_ruled("reports/", {"reads": f"get('{year}9') == null"}, "alice")),
    )
    deal = Agreement(ledger, "alice", ["bob"], transact({year + "3": "agreed"}))
    ledger.do("bob", close(year), DENIED, "space ledgers/ of alice: the signer is not its owner")
    table = "space _tables/carol/ of carol: a shared table cannot be closed"
    ledger.do("carol", close("_tables/carol/"), RESERVED, table)
    other = "the closing has another content digest, or is still being sealed"
    guess = b"\x31" + part(year) + bytes(32) + b"\0"
    ledger.group(
        "alice",
        Case(close("nowhere/"), NO_SPACE, "no space contains this prefix"),
        Case(guess, NO_SPACE, "no closing has this prefix"),
        Case(close(year)),
        Case(guess, UNMET, other),
        closed(close("ledgers/"), year),
        closed(close(year + "1"), year),
        closed(put(year + "1", "x"), year),
        closed(delete(year + "9"), year),
        closed(proposal(["bob"], transact({year + "4": "x"})), year),
    )
    ledger.group("bob", closed(deal.accept, year), Case(deal.reject))

    get, condition = b"\2" + part(year + "1"), transact({}, {year + "9": None})
    ledger.group(
        "alice",
        Case(guess, UNMET, other),
        Case(get, DONE, "paid"),
        Case(condition),
        Case(put("reports/1", "x"), DONE, CREATED),
        # The marker that the closing has written at its prefix is not a version.
        Case(Transaction.of({}, None, {year: 1}).to_bytes(), UNMET, "condition 0 does not hold"),
    )

    # Without a member's directory, the command copies the entries but does not confirm. It would
    # otherwise record this machine's name as the location.
    copy = f"space close {year} --archive books --key shop --genesis ledger/genesis.json"
    ledger.run(*copy.split(), "--api", ledger.address)
    only_members = "only a voting member's identity key can confirm a closing"
    agree = confirmation(ledger, year, "")
    ledger.do("shop", agree, DENIED, only_members)
    repeated = "this member has already confirmed the closing in the same way"
    ledger.group("dave", Case(agree), Case(agree, CLOSED, repeated))
    for member in ("alice", "bob", "carol"):
        ledger.do(member, confirmation(ledger, year, "one archive"))
    assert closing(ledger, year)["phase"] == "copying", "one copy is not enough"
    confirm(ledger, year, "bob")
    found = closing(ledger, year)
    assert (found["phase"], found["dropped_keys"]) == ("closed", 2), found

    ledger.group("alice", *(closed(it, year) for it in (get, condition, put("reports/2", "x"))))
    confirm(ledger, year, "dave")
    ledger.reads(f"get {year}1", None)
    ledger.reads("get ledgers/2025/1", "due")
    ledger.prove_query(Query("closings", year.encode()), "closed", "the archive of dave")
    read = f"get {year}1 --archive books --genesis ledger/genesis.json --proof book.proof"
    ledger.run(*read.split())
    ledger.proof("book.proof", "paid")


def owners_and_votes(ledger: Recorder) -> None:
    # Joint owners close a prefix that is also a key, and whose history is due to expire.
    ledger.group(
        "alice",
        Case(create("shared/", "alice", "bob")),
        Case(put("shared/1", "a"), DONE, CREATED),
        Case(put("shared/1", "b"), DONE, REPLACED),
        Case(put("shared/10", "a"), DONE, CREATED),
        Case(put("shared/10", "b"), DONE, REPLACED),
        Case(change("shared/", "alice,bob")),
    )
    shortening = "its history is being shortened: wait until that has ended"
    ledger.group(
        "alice",
        Case(ledger.open_ballot(by_vote(change("shared/", seconds=86_400)))),
        Case(close("shared/1"), RESERVED, f"space shared/ of alice,bob: {shortening}"),
    )
    ledger.do("alice", close("shared/1"), DONE, "waiting for bob")
    ledger.do("bob", close("shared/1"))
    confirm(ledger, "shared/1", *ledger.members)

    # A closing outlives its space, and no new space can contain it.
    ledger.group(
        "alice",
        Case(ledger.open_ballot(by_vote(b"\x16" + part("shared/")))),
        Case(close("shared/2"), FIXED, "space shared/ of alice,bob: it is being removed"),
    )
    ledger.group("alice", closed(create("shared/", "alice"), "shared/1"))

    # A vote closes a prefix, and a second one cancels that by removing the entries.
    ledger.group("bob", Case(create("spam/", "bob")), Case(put("spam/1", "x"), DONE, CREATED))
    ledger.vote(by_vote(close("spam/")), DONE, b"")
    assert closing(ledger, "spam/")["account"] == "bob"
    ledger.vote(by_vote(b"\x16" + part("spam/")), DONE, b"")
    assert not closing(ledger, "spam/")
    ledger.do("bob", put("spam/1", "y"), DONE, CREATED)


def erasures(ledger: Recorder) -> None:
    """Erases a value while its closing is sealing, copying and closed."""
    ledger.do("alice", create("visits/", "alice", erases=True))
    for number in "123":
        ledger.command(f"submit --as alice put visits/{number} visitor-{number}")
    ledger.group("alice", Case(close("visits/")), Case(forget("visits/1")))
    ledger.group("alice", Case(forget("visits/2")), Case(forget("visits/9"), ABSENT))
    assert ledger.attempt("get", "visits/2", "--dir", "ledger").returncode == 1
    confirm(ledger, "visits/", *ledger.members)
    ledger.group("alice", Case(forget("visits/3")), Case(forget("visits/9")))
    ledger.vote(by_vote(forget("visits/8")), DONE, b"")
    answer = ledger.api.ask("/v1/erasures?prefix=visits/&certified=true", TIMEOUT_SECONDS)
    ledger.save_proof("erasures.proof", answer["proof"], *(f"visits/{it}" for it in "2389"))


def leave_waiting(ledger: Recorder) -> None:
    """Closes a prefix that all members except dave confirm."""
    year = "ledgers/2026/"
    ledger.group("alice", Case(put(year + "1", "waiting"), DONE, CREATED), Case(close(year)))
    confirm(ledger, year, "alice", "bob", "carol")
    assert closing(ledger, year)["ready"]
    ledger.reads(f"get {year}1", "waiting")
