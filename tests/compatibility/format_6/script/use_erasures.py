"""Erases values and private fields, and tries to bring them back.

Carol's records are built here, with the operations that no client would send.
"""

import json
from hashlib import sha256

from recorder import (
    BAD_RULES,
    CONFIDENTIAL,
    CREATED,
    DENIED,
    DONE,
    RULE,
    UNMET,
    Case,
    Recorder,
    by_vote,
    delete,
    put,
    transact,
)
from use_closings import close, confirm, forget
from use_editions import MARK, PUBLIC_FIELDS, RETAINED
from use_fields import new_space
from use_numbers import has_version
from use_rules import create_ruled, proposal
from use_spaces import SALTED_DIGEST

from consortium.format3 import Transaction

ERASED = 22
RESTORES = "a version of the record has been erased, and this write could restore it"
NOT_ERASABLE = "a rule about erasure needs a forgettable space that keeps all versions"
TOO_YOUNG = 'space visits/ of carol: rule "retained" is not met'
FIELDS = "_private/carol/_fields/erasable/"
PART = SALTED_DIGEST + "@1"


def count_key(key: str) -> str:
    return "_tables/erased," + sha256(key.encode()).hexdigest()


def has_count(key: str, count: int) -> Case:
    return has_version(count_key(key), count)


def stating(key: str, count: int, changes: dict[str, str]) -> bytes:
    return Transaction.of(changes, None, {count_key(key): count}).to_bytes()


def part_key(key: str, party: str, number: int = 1) -> str:
    return f"{FIELDS}{party}/{key}/{number:032x}"


def record(key: str, party: str, number: int = 1) -> dict[str, str]:
    """Returns the changes that write a record with a part for one `party`."""
    value = json.dumps({"_private": {"holder,erasable": f"carol/{party}/{number:032x}"}})
    return {key: value, part_key(key, party, number): PART}


def before_edition_2(ledger: Recorder) -> None:
    """Rules about erasure already protect parts, but any reader can erase and nothing counts."""
    ledger.group(
        "carol",
        Case(new_space(ledger, FIELDS + "carol/", "carol")),
        Case(new_space(ledger, FIELDS + "bob/", "bob", "carol")),
        Case(create_ruled("deals/", PUBLIC_FIELDS, "carol", MARK)),
        Case(create_ruled("visits/", RETAINED, "carol"), BAD_RULES, NOT_ERASABLE),
        Case(create_ruled("visits/", RETAINED, "carol", MARK)),
    )
    ledger.group(
        "carol",
        Case(transact(record("deals/early", "bob"))),
        Case(forget(part_key("deals/early", "bob"))),
        has_count("deals/early", 0),
        Case(transact(record("visits/1", "carol") | record("visits/2", "carol"))),
        Case(forget(part_key("visits/1", "carol")), RULE, TOO_YOUNG),
        # No rule retains a part whose record does not exist.
        Case(put(part_key("visits/3", "carol"), PART), DONE, CREATED),
        Case(forget(part_key("visits/3", "carol"))),
    )


def values(ledger: Recorder) -> None:
    key = "people/1"
    value = {key: SALTED_DIGEST}
    erased = f"space people/ of alice: {RESTORES}"
    ledger.group(
        "alice",
        Case(put(key, SALTED_DIGEST), DONE, CREATED),
        Case(forget(key)),
        Case(put(key, SALTED_DIGEST), ERASED, erased),
        Case(delete(key)),
        Case(transact(value), ERASED, erased),
        Case(forget(key)),
        Case(stating(key, 1, value), UNMET, "condition 0 does not hold"),
        Case(stating(key, 2, value)),
        Case(put(key, SALTED_DIGEST), ERASED, erased),
    )


def parts(ledger: Recorder) -> None:
    key = "deals/1"
    own = part_key(key, "carol")
    stray = "a part must be written together with the record that refers to it"
    ledger.group(
        "carol",
        Case(put(own, PART), CONFIDENTIAL, stray),
        Case(transact({own: PART}), CONFIDENTIAL, stray),
        Case(transact({key: "{}", own: PART}), CONFIDENTIAL, stray),
        Case(transact(record("moves/1", "carol")), CONFIDENTIAL, stray),
    )

    # After the hand-over, carol can neither erase bob's part nor raise the count again.
    handed_over = record(key, "bob")
    erased = f"space deals/ of carol: {RESTORES}"
    only_party = "only a party of this version can erase its private fields"
    ledger.group(
        "carol",
        Case(transact(record(key, "carol"))),
        Case(forget(own)),
        Case(forget(own)),
        Case(transact(handed_over), ERASED, erased),
        Case(proposal(["bob"], transact(handed_over)), ERASED, erased),
        Case(stating(key, 2, handed_over)),
        Case(forget(part_key(key, "bob")), DENIED, only_party),
        Case(forget(own)),
        has_count(key, 2),
    )
    ledger.vote(by_vote(forget(own)), DONE, b"")
    ledger.group("bob", Case(forget(part_key(key, "bob"))), has_count(key, 4))

    refilled = record("deals/early", "bob", 2)
    ledger.group(
        "carol", Case(transact(refilled), ERASED, erased), Case(stating("deals/early", 0, refilled))
    )


def closed_records(ledger: Recorder) -> None:
    """Drops records whose parts can be erased a day after their write, which a test does later."""
    ledger.do("carol", close("visits/"))
    confirm(ledger, "visits/", *ledger.members)
    ledger.do("carol", forget(part_key("visits/1", "carol")), RULE, TOO_YOUNG)
    ledger.vote(by_vote(forget(part_key("visits/2", "carol"))), DONE, b"")
    ledger.expected["retained_part"] = part_key("visits/1", "carol")

    # The erasure of a frozen key counts, because its closing can still be cancelled.
    ledger.do("alice", close("people/"))
    ledger.group("alice", Case(forget("people/1")), has_count("people/1", 3))
    confirm(ledger, "people/", *ledger.members)
    ledger.group("alice", Case(forget("people/1")), has_count("people/1", 3))
