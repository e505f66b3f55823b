"""Uses plain entries, spaces, joint owners, removals, quotas and named invitations."""

from recorder import (
    ABSENT,
    BAD_RULES,
    CREATED,
    DENIED,
    DONE,
    EFFECTIVE,
    FIXED,
    FORGETTABLE,
    FULL,
    MISMATCH,
    NEEDS_VOTE,
    NO_SPACE,
    OCCUPIED,
    RAW,
    REPLACED,
    RESERVED,
    UNMET,
    ZERO,
    Case,
    Recorder,
    by_vote,
    change,
    create,
    delete,
    put,
    terms,
    transact,
)
from use_rules import create_ruled

from consortium.crypto import digest
from consortium.encoding import part, u
from consortium.format3 import Transaction
from consortium.records import Query

TABLES = (
    "_tables/ is for shared tables: each member makes its space _tables/MEMBER/, and transactions "
    "write there"
)
SALTED_DIGEST = "forgettable:" + "5a" * 32
MISPLACED_DIGEST = (
    "the value has the form of a salted digest, which only a forgettable space takes: choose "
    "another value"
)
LOOSER = "loosening takes the members' vote"
KEY_BYTES, STORED_BYTES, SPACES, TRANSACTIONS = range(4)


def reserved_for(member: str) -> str:
    return f"the prefix {member}/ is reserved for the member {member}: choose another one"


def claim(prefix: str, *writers: str) -> bytes:
    return b"\x15" + terms(prefix, *writers)


def shares(account: str, amounts: dict[int, int | None]) -> bytes:
    each = (u(8, it) + (b"\0" if n is None else b"\1" + u(64, n)) for it, n in amounts.items())
    return b"\0\x20" + part(account) + u(8, len(amounts)) + b"".join(each)


def entries(ledger: Recorder) -> None:
    value_digest = digest("map", b"\3hello")
    conditions = Transaction.of({"a": "2", "b": None}, {"c": None, "a": "1"}, {"greeting": 2})
    results = ledger.group(
        "stranger",
        Case(put("greeting", "hi"), DONE, CREATED),
        Case(put("greeting", "hello"), DONE, REPLACED),
        Case(b"\2" + part("greeting"), DONE, "hello"),
        Case(b"\2" + part("nothing"), ABSENT),
        Case(b"\4" + part("greeting") + b"\0" + part("x"), MISMATCH, value_digest),
        Case(b"\4" + part("a") + b"\0" + part("1")),
        Case(b"\5" + part("raw"), RAW),
        Case(conditions.to_bytes()),
        Case(conditions.to_bytes(), UNMET, "condition 1 does not hold"),
        Case(delete("a")),
        Case(delete("a"), ABSENT),
        Case(put("bob/1", "x"), RESERVED, reserved_for("bob")),
        Case(put("digest", SALTED_DIGEST), RESERVED, MISPLACED_DIGEST),
        Case(put("_tables/bob/1", "x"), DENIED, TABLES),
        Case(
            create("mine/", "everybody"),
            DENIED,
            "only a member, or a client that it lists, makes a space",
        ),
    )
    ledger.save_proof("submit.proof", results[1].proof, "hello")
    ledger.do(ZERO, put("z", "x"), RESERVED, "the all-zero key cannot write: sign with another key")
    ledger.reads("get greeting", "hello")
    ledger.reads("get a", None)
    ledger.save_proof("get.proof", ledger.client.get("greeting").proof, "hello")
    ledger.save_proof("absent.proof", ledger.client.get("a").proof)

    # The second group repeats a transaction with a later expiry, which must not execute again.
    first, second = put("once", "1"), put("once", "2")
    group = ledger.numbered([first])
    assert ledger.post("stranger", group) and ledger.post("stranger", ledger.numbered([second]))
    added = ledger.numbered([b"\2" + part("once")])
    assert ledger.post("stranger", group | added, expiry=60_000) == 2
    ledger.check("stranger", min(added), Case(b"\2" + part("once"), DONE, "2"))


def spaces(ledger: Recorder) -> None:
    of_notes, nobody = "space notes/ of alice: ", "0" * 64
    first = ledger.group(
        "alice",
        Case(create("notes/", "alice", "bob/shop")),
        Case(put("notes/1", "first draft"), DONE, CREATED),
        Case(create("log/", "alice", mode=1)),
        Case(put("log/1", "a"), DONE, CREATED),
        Case(put("log/1", "ab"), DONE, REPLACED),
        Case(put("log/1", "b"), FIXED, "space log/ of alice: its entries only grow"),
        Case(create("deeds/", "alice", mode=2)),
        Case(put("deeds/1", "a"), DONE, CREATED),
        Case(delete("deeds/1"), FIXED, "space deeds/ of alice: its entries never change"),
        Case(change("deeds/", mode=0), NEEDS_VOTE, f"space deeds/ of alice: {LOOSER}"),
        Case(b"\x14" + part("deeds/"), NEEDS_VOTE, f"space deeds/ of alice: {LOOSER}"),
        Case(create("notes/x", "alice"), OCCUPIED, of_notes + "spaces do not overlap"),
        Case(create("gr", "alice"), OCCUPIED, "the prefix has entries, or too many deleted ones"),
        Case(create("bo", "alice"), RESERVED, reserved_for("bob")),
        Case(create("x/", "nemo"), BAD_RULES, "no member is called nemo"),
        Case(create("x/", nobody), BAD_RULES, f"nobody can be {nobody}"),
        Case(create("x/", "bob/everybody"), BAD_RULES, "nobody can be bob/everybody"),
        Case(create("x/", "alice", mode=1, erases=True), BAD_RULES, "a salted digest cannot grow"),
        Case(change("x/", mode=2), NO_SPACE, "no space has this prefix"),
        Case(change("notes/", remove=["dave"]), BAD_RULES, of_notes + "dave is no writer"),
        Case(change("notes/", "everybody"), BAD_RULES, of_notes + "everybody cannot own"),
        Case(
            change("notes/", remove=["alice", "bob/shop"]),
            BAD_RULES,
            of_notes + "nobody could write",
        ),
        Case(
            change("notes/", add=[f"bob/{it}" for it in range(31)]),
            BAD_RULES,
            of_notes + "more than 32 writers",
        ),
        Case(
            change("notes/", "bob,alice"),
            BAD_RULES,
            of_notes + "joint owners must be sorted and must not be repeated",
        ),
        Case(create("unused/", "alice")),
        Case(b"\x14" + part("unused/")),
        Case(b"\x13" + part("notes/1"), NO_SPACE, "the key is in no forgettable space"),
        Case(b"\x16" + part("notes/"), NEEDS_VOTE, "removing entries takes the members' vote"),
        # Bob never accepts this space, so Alice continues to pay for it.
        Case(create("gift/", "bob")),
        Case(change("gift/", "bob")),
    )[1]
    ledger.do("shop", put("notes/1", "second draft"), DONE, REPLACED)
    ledger.group(
        "carol",
        Case(put("notes/1", "x"), DENIED, of_notes + "the signer is none of its writers"),
        Case(change("notes/", mode=2), DENIED, of_notes + "the signer is not its owner"),
        Case(create("_tables/carol/", "carol")),
        Case(transact({"_tables/carol/1": "a", "_tables/carol/2": None}), DONE, "c1 -"),
        Case(transact({"_tables/carol/1": "b"}), DONE, "u2"),
        Case(transact({"_tables/carol/1": None}), DONE, "d3"),
    )
    ledger.vote(by_vote(change("deeds/", mode=0)), DONE, b"")
    ledger.vote(by_vote(change("log/", versions=1, seconds=3600)), DONE, b"")
    assert len(list(ledger.client.history("log/1"))) == 1
    ledger.reads("get notes/1", "second draft")
    ledger.reads(f"get notes/1 --at {first.height}", "first draft")
    ledger.prove_query(Query("record", b"notes/1", at=first.height), "first draft")
    ledger.prove_query(Query("list", b"notes/"), "second draft")
    ledger.prove_query(Query("history", b"notes/1"), "first draft", "bob/shop")
    ledger.prove_query(Query("diff", b"notes/", since=first.height), "first draft", "second draft")

    # Each change takes both owners. The last request stays unanswered.
    ledger.group("alice", Case(create("joint/", "alice")), Case(change("joint/", "alice,bob")))
    ledger.do("alice", change("joint/", add=["bob"]), DONE, "waiting for bob")
    ledger.do("bob", change("joint/", add=["bob"]))
    ledger.do("bob", change("joint/", add=["carol"]), DONE, "waiting for alice")
    ledger.prove_query(Query("spaces", b"joint/"), "alice,bob")


def forgettable_values(ledger: Recorder) -> None:
    plain = "space people/ of alice: it takes salted digests, no values"
    ledger.group(
        "alice",
        Case(create("people/", "alice", erases=True)),
        Case(put("people/0", "x"), FORGETTABLE, plain),
        Case(create("former/", "alice", erases=True)),
    )
    for key in ("people/1", "people/2", "former/1"):
        ledger.command(f"submit --as alice put {key} address-of-{key}")
    ledger.group(
        "alice",
        Case(b"\x13" + part("people/2")),
        Case(b"\x13" + part("people/3"), ABSENT),
        Case(
            b"\x14" + part("former/"),
            OCCUPIED,
            "space former/ of alice: nobody could have its values erased",
        ),
    )
    ledger.group(
        "alice",
        Case(ledger.open_ballot(by_vote(b"\x14" + part("former/")))),
        Case(put("former/2", SALTED_DIGEST), FIXED, "space former/ of alice: it is being removed"),
    )
    ledger.reads("get people/1", "address-of-people/1")
    ledger.reads("get people/2", None)
    ledger.reads("get former/1", None)


def removals(ledger: Recorder) -> None:
    ledger.group(
        "stranger",
        Case(put("market/1", "squatter"), DONE, CREATED),
        Case(put("market/1", "still a squatter"), DONE, REPLACED),
    )
    ledger.do("bob", put("taken/1", "bob's"), DONE, CREATED)
    ledger.group(
        "alice",
        Case(
            claim("taken/", "alice"),
            OCCUPIED,
            "the prefix has an entry that a member or a vote wrote",
        ),
        Case(claim("market/", "alice")),
        Case(
            claim("other/", "alice"),
            OCCUPIED,
            "this member has a claim in progress: wait until it ends",
        ),
        Case(
            create("market/x", "alice"),
            OCCUPIED,
            "a member is creating a space that overlaps this prefix",
        ),
        Case(
            put("market/2", "x"),
            RESERVED,
            "a member is creating a space on this prefix: choose another key",
        ),
    )
    ledger.reads("get market/1", None)
    ledger.group("bob", Case(create("junk/", "bob")), Case(put("junk/1", "x"), DONE, CREATED))
    ledger.vote(by_vote(b"\x16" + part("junk/")), DONE, b"")
    ledger.reads("get junk/1", None)


def a_member_comes_and_goes(ledger: Recorder) -> None:
    """Admits erin under a fixed name, and removes her entries and then her membership by vote."""
    invite = b"\0\x21" + ledger.key("erin")
    ledger.do("alice", invite + part("bob"), 261)
    ledger.vote(invite + part("erin"))
    ledger.do("erin", ledger.join_request("erin", "mallory"), 262)
    ledger.do("erin", ledger.join_request("erin", "erin"), DONE, EFFECTIVE)
    ledger.voters.insert(0, "erin")
    ledger.do("alice", create("guests/", "everybody"))
    ledger.do("alice", put("guests/1", "alice's"), DONE, CREATED)
    ledger.group(
        "erin",
        Case(create("erin/", "erin")),
        Case(put("erin/1", "x"), DONE, CREATED),
        Case(put("guests/1", "erin's"), DONE, REPLACED),
        Case(put("guests/2", "erin's"), DONE, CREATED),
    )
    wait = "the signer's entries are being removed by vote: wait until that has ended"
    ledger.group(
        "erin",
        Case(ledger.open_ballot(by_vote(b"\x17" + part("erin")))),
        Case(put("erin/2", "x"), RESERVED, wait),
    )
    ledger.voters = [*ledger.members, "erin"]
    ledger.vote(b"\0\6" + digest("member", ledger.key("erin")))
    ledger.voters.remove("erin")
    assert [it.value for it in ledger.client.history("guests/1")] == [None, b"erin's", b"alice's"]
    ledger.reads("get erin/1", None)
    ledger.reads("get guests/2", None)


def quotas(ledger: Recorder) -> None:
    """Leaves no common room, and then fills dave's shares to the byte. He has stored nothing."""

    def full(resource: str, share: int) -> str:
        return (
            f"dave has used its share of {resource} ({share}) and the common room is full: free "
            "some, or ask the members to vote for a larger share"
        )

    rules, overlap = {"always": "true"}, "space notes/ of alice: spaces do not overlap"
    ledger.do("alice", shares("nemo", {SPACES: 1}), 260)
    ledger.do("alice", shares("dave", {SPACES: None}), 270)
    ledger.vote(shares("alice", {KEY_BYTES: 4 << 30, STORED_BYTES: 64 << 30, SPACES: 16_384}))
    ledger.vote(shares("dave", {KEY_BYTES: 134, STORED_BYTES: 144, SPACES: 0, TRANSACTIONS: 999}))
    ledger.vote(shares("", {KEY_BYTES: 0}))
    ledger.group(
        "dave",
        Case(put("dave/12", "x"), FULL, full("key_bytes", 134)),
        Case(put("dave/1", "x" * 11), FULL, full("stored_bytes", 144)),
        Case(put("dave/1", "x" * 10), DONE, CREATED),
        Case(create("dave/s/", "dave"), FULL, full("spaces", 0)),
        Case(delete("dave/1")),
        # The memory for the rules does not fit either, but it is taken last.
        Case(create_ruled("notes/x", rules, "dave"), OCCUPIED, overlap),
        Case(create_ruled("dave/s/", rules, "dave"), FULL, full("spaces", 0)),
    )
    unnamed = (
        "keys without a name have used their share of key_bytes (0) and their part of the common "
        "room: sign as a member or as a named client"
    )
    ledger.do("stranger", put("more", "x"), FULL, unnamed)
    ledger.vote(shares("", {KEY_BYTES: None}))
    ledger.do("stranger", put("more", "x"), DONE, CREATED)
