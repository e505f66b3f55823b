"""Uses size classes, the version numbers of removed keys, and the serial numbers of spaces."""

from recorder import (
    AGREEMENT,
    CREATED,
    DONE,
    MISMATCH,
    REPLACED,
    UNMET,
    Case,
    Recorder,
    by_vote,
    create,
    delete,
    put,
    terms,
    transact,
)
from use_closings import forget
from use_rules import Agreement
from use_spaces import SALTED_DIGEST, claim

from consortium.crypto import digest
from consortium.encoding import part
from consortium.format3 import Transaction
from consortium.records import Query

AGAIN = "so the agreement cannot execute: reject it, and propose it again"
NEW_SPACE = f"it was created after the proposal, {AGAIN}"
REMOVED_SPACE = f"a space was removed after the proposal, {AGAIN}"


def has_version(key: str, number: int) -> Case:
    return Case(Transaction.of({}, None, {key: number}).to_bytes())


def remove(prefix: str) -> bytes:
    return b"\x14" + part(prefix)


def size_classes(ledger: Recorder) -> None:
    def sized(key: str, name: str, if_value: dict[str, str | None] | None = None) -> bytes:
        return transact({key: SALTED_DIGEST}, (if_value or {}) | {f"_size/{name}": None})

    value_digest = digest("map", b"\3" + SALTED_DIGEST.encode())
    ledger.group(
        "alice",
        Case(b"\x11" + terms("sized/", "alice", keep=(2, 0), erases=True)),
        Case(put("_size/4k", "x"), DONE, CREATED),
        # Only the last condition is a declaration, which holds although the key exists.
        Case(sized("sized/1", "4k")),
        Case(sized("sized/1", "16k", {"_size/4k": None}), UNMET, "condition 0 does not hold"),
        Case(sized("sized/1", "16k/kv"), DONE, REPLACED),
        Case(sized("sized/1", "64k/kv", {"sized/1": None}), MISMATCH, value_digest),
        Case(sized("sized/1", "64k/kv", {"sized/1": SALTED_DIGEST})),
        Case(sized("sized/2", "4k/kv"), DONE, CREATED),
        # A condition on another key has no equivalent `cas`, and 8k is not a class.
        Case(sized("sized/2", "4k/kv", {"sized/1": None}), UNMET, "condition 0 does not hold"),
        Case(sized("sized/2", "8k/kv")),
        Case(delete("_size/4k")),
        Case(forget("sized/1")),
        Case(forget("sized/2")),
    )
    ledger.command("submit --as alice put sized/3 a-short-value")
    ledger.reads("get sized/3", "a-short-value")


def version_numbers(ledger: Recorder) -> None:
    # A new space purges 20 deleted keys, whose ranges merge.
    keys = [f"reused/{number:02}" for number in range(0, 40, 2)]
    cases = [(Case(put(it, "x"), DONE, CREATED), Case(delete(it))) for it in keys]
    ledger.group("bob", *(case for both in cases for case in both))
    created = ledger.group(
        "alice",
        Case(create("reused/", "alice")),
        has_version("reused/02", 0),
        *(Case(put(f"reused/{it}", "again"), DONE, CREATED) for it in ("01", "02", "37", "39")),
        has_version("reused/02", 3),
        has_version("reused/37", 1),
        has_version("reused/39", 1),
    )[0]
    ledger.prove_query(Query("history", b"reused/02"), '"version":3')
    before = Query("record", b"reused/02", at=created.height - 1)
    assert not ledger.client.page(before).items

    # The numbers also continue after a claim and after a vote, and results report them.
    ledger.do("stranger", put("claimed/1", "x"), DONE, CREATED)
    ledger.do("alice", claim("claimed/", "alice"))
    ledger.group("alice", Case(put("claimed/1", "y"), DONE, CREATED), has_version("claimed/1", 2))
    table, row = create("_tables/dave/", "dave"), transact({"_tables/dave/1": "x"})
    ledger.group("dave", Case(table), Case(row, DONE, "c1"))
    ledger.vote(by_vote(b"\x16" + part("_tables/dave/")), DONE, b"")
    ledger.group("dave", Case(table), Case(row, DONE, "c2"))


def spaces_of_agreements(ledger: Recorder) -> None:
    ledger.group("alice", Case(create("replaced/", "alice")), Case(create("removed/", "alice")))
    created, replaced, removed = (
        Agreement(ledger, "alice", ["bob", "carol"], agreed)
        for agreed in (
            transact({"created/1": "x"}),
            transact({"elsewhere": "x"}, {"replaced/1": None}),
            transact({"removed/1": "x"}),
        )
    )
    ledger.group(
        "alice",
        Case(create("created/", "alice")),
        Case(remove("replaced/")),
        Case(create("replaced/", "alice")),
        Case(remove("removed/")),
    )
    ledger.group(
        "bob",
        Case(created.accept, AGREEMENT, f"space created/ of alice: {NEW_SPACE}"),
        Case(replaced.accept, AGREEMENT, f"space replaced/ of alice: {NEW_SPACE}"),
        Case(removed.accept, AGREEMENT, REMOVED_SPACE),
        Case(removed.reject),
    )
