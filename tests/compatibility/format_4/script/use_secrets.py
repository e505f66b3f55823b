"""Uses signed reading keys, signed lists of readers, and spaces that are secret and erasable.

The commands write the values, because the tests must decrypt what this release encrypts. Members do
not verify the signatures, so the operations that are built here have zeros in their place.
"""

import json

from recorder import (
    AGREEMENT,
    BAD_RULES,
    CONFIDENTIAL,
    CREATED,
    DENIED,
    DONE,
    FORGETTABLE,
    RESERVED,
    STALE_EPOCH,
    Case,
    Recorder,
    by_vote,
    create,
    put,
    terms,
    transact,
)
from use_closings import close, closing, forget
from use_readers import announce, envelope
from use_rules import Agreement, proposal
from use_spaces import MISPLACED_DIGEST, SALTED_DIGEST

from consortium import format3
from consortium.confidential import ReadingSecret
from consortium.encoding import part
from consortium.format3 import Grant
from consortium.records import Query

CLAIMS = "_private/alice/claims/"


def signed(operation: bytes) -> bytes:
    return format3.signed(operation, bytes(64))


def values(ledger: Recorder) -> None:
    def write(key: str, value: str) -> None:
        ledger.command(f"submit --as alice put {CLAIMS}{key} {value}")
        ledger.confidential.append(value)

    ledger.command(f"space create {CLAIMS} --readers bob --writers alice --forgettable --as alice")
    write("1", "first-diagnosis")
    write("2", "erased-diagnosis")
    ledger.command(f"forget {CLAIMS}2 --as alice")
    ledger.command(f"space change {CLAIMS} --add-readers carol --from-now --as alice")
    proposed = ledger.command(f"propose --as alice --with bob put {CLAIMS}3 agreed-diagnosis")
    ledger.command(f"accept {proposed} --as bob")
    ledger.confidential.append("agreed-diagnosis")
    ledger.reads(f"get {CLAIMS}1 --as bob", "first-diagnosis")
    ledger.reads(f"get {CLAIMS}1 --as carol", None)
    ledger.reads(f"get {CLAIMS}2 --as alice", None)
    ledger.reads(f"get {CLAIMS}3 --as carol", "agreed-diagnosis")
    ledger.command(f"disclose {CLAIMS}1 --proof disclosure.proof --as bob")
    ledger.proof("disclosure.proof", "first-diagnosis")
    ledger.prove_query(Query("signatures", ledger.key("bob")), ledger.key("bob").hex())


def reading_keys(ledger: Recorder) -> None:
    unnamed = "only a member or one of its named clients can announce a reading key"
    ledger.do("stranger", signed(announce(0)), DENIED, unnamed)
    old = "the signer has already announced a reading key of this or a higher generation"
    another = b"\x1a" + ReadingSecret.derive(b"\1" * 32, 0).public.encoded
    ledger.group(
        "shop",
        Case(announce(0)),
        Case(signed(announce(0))),
        Case(announce(0), CONFIDENTIAL, old),
        Case(signed(another), CONFIDENTIAL, old),
        Case(signed(announce(1))),
        Case(announce(2)),
    )


def stored_bytes(ledger: Recorder, member: str) -> int:
    usage = json.loads(ledger.run("usage", "--dir", "ledger/alice", "-o", "json"))
    [accounts] = (it["accounts"] for it in usage["resources"] if it["resource"] == "stored_bytes")
    return int(sum(it["used"] for it in accounts if it["member"] == member))


def erasable_spaces(ledger: Recorder) -> None:
    erasable, permanent, bob = "_private/bob/e/", "_private/bob/p/", ledger.key("bob").hex()

    def new(prefix: str, mode: int = 0) -> bytes:
        space = ledger.genesis.chain + b"\1" + prefix.encode().ljust(32) + bytes(32)
        readers = format3.readers_and_grants({bob: "bob"}, [Grant(bob, 1, 0, bytes(112))])
        fields = terms(prefix, "bob", mode=mode, erases=prefix == erasable)
        return b"\x18" + fields + b"\0\1" + space + readers

    grants = [Grant(bob, 2, 0, bytes(112))]
    next_epoch = signed(format3.change_readers(erasable.encode(), 0, grants, b"\1" * 32))
    of_space, key = f"space {erasable} of bob: ", erasable + "1"
    unfit = "a confidential space cannot be append-only or forgettable"
    changed = "the readers have changed in the meantime: look at them, and then try again"
    stale = of_space + "the value is for epoch 1, but the current one is 2"
    sized = transact({key: SALTED_DIGEST + "@2"}, {"_size/4k": None})
    classless = "the values of an agreement cannot have a size class"
    ledger.refuses("bob", put(key, SALTED_DIGEST))
    ledger.group(
        "bob",
        Case(new(erasable), BAD_RULES, unfit),
        Case(signed(new(erasable, mode=1)), BAD_RULES, "a salted digest cannot grow"),
        Case(signed(new(permanent, mode=1)), BAD_RULES, unfit),
        Case(signed(new(erasable))),
        Case(signed(new(permanent))),
        Case(put(key, envelope(1)), FORGETTABLE, of_space + "it takes salted digests, no values"),
        Case(put(permanent + "1", SALTED_DIGEST + "@1"), RESERVED, MISPLACED_DIGEST),
        Case(put(key, SALTED_DIGEST + "@1"), DONE, CREATED),
        Case(next_epoch),
        Case(next_epoch, CONFIDENTIAL, changed),
        Case(put(key, SALTED_DIGEST + "@1"), STALE_EPOCH, stale),
        Case(proposal(["alice"], sized), AGREEMENT, classless),
        Case(sized),
        # The state has the digest without its epoch.
        Case(b"\2" + part(key), DONE, SALTED_DIGEST),
        Case(forget(key)),
    )
    deal = Agreement(ledger, "bob", ["alice"], transact({key: SALTED_DIGEST + "@2"}))
    while_open = stored_bytes(ledger, "bob")
    ledger.do("alice", deal.reject)
    assert while_open - stored_bytes(ledger, "bob") == 133_120


def removal_of_an_account(ledger: Recorder) -> None:
    """Removes dave's signature, his agreement, and his closing with its erasure, by a vote."""
    ledger.group(
        "dave",
        Case(signed(announce(0))),
        Case(create("dave/f/", "dave", erases=True)),
        Case(put("dave/f/1", SALTED_DIGEST), DONE, CREATED),
        Case(close("dave/f/")),
    )
    ledger.do("dave", forget("dave/f/1"))
    deal = Agreement(ledger, "dave", ["bob"], transact({"dave/1": "x"}))
    ledger.vote(by_vote(b"\x17" + part("dave")), DONE, b"")
    ledger.do("bob", deal.accept, AGREEMENT, "no agreement has this id")
    assert not closing(ledger, "dave/f/")
    assert not ledger.client.page(Query("signatures", ledger.key("dave"))).items
    assert stored_bytes(ledger, "dave") == 0


def leave_proposed(ledger: Recorder) -> None:
    ledger.command(f"propose --as alice --with bob put {CLAIMS}4 proposed-diagnosis")
    ledger.confidential.append("proposed-diagnosis")
