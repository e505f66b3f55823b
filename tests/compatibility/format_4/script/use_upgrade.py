"""Upgrades a ledger from format 3, and lets enough time pass for everything in it to expire."""

import json
from datetime import timedelta

from recorder import (
    ABSENT,
    AGREEMENT,
    BAD_RULES,
    CREATED,
    DAY_SECONDS,
    DONE,
    EFFECTIVE,
    REPLACED,
    RULE,
    TIMEOUT_SECONDS,
    Case,
    Recorder,
    by_vote,
    create,
    delete,
    put,
    tally,
    terms,
    transact,
    until,
)
from use_closings import close, confirm, forget
from use_numbers import AGAIN, NEW_SPACE, REMOVED_SPACE, has_version, remove
from use_register import fills_the_audit_trail, limit
from use_rules import Agreement, create_ruled, set_rules
from use_spaces import SALTED_DIGEST, SPACES, shares

from consortium.crypto import digest
from consortium.format3 import Transaction
from consortium.records import Query

EXPIRY_BLOCKS = 40
"""With this parameter, an even expiry marks an id, and a due id stays for this many blocks."""
HOUR_SECONDS = 3600
MARGIN_SECONDS = 600
"""The script looks at each deadline this long before and after it. It must run in less time."""
NO_BALLOT, TOO_MANY_VIEWS = 265, 284
RENEW = b"\0\x10"
POSITIVE = {"positive": "new > 0"}
SIZED = transact({"people/1": SALTED_DIGEST}, {"_size/4k/kv": None})


class ShortLived(Recorder):
    """A ledger whose transactions expire within a few blocks, and have no id unless they ask."""

    def expiry(self) -> int:
        return (self.status("height") + EXPIRY_BLOCKS - 2) | 1

    def status(self, field: str) -> int:
        return int(self.api.ask("/v1/status", TIMEOUT_SECONDS)[field])

    def post_with_id(self, operations: dict[int, bytes]) -> None:
        assert self.post("bob", operations, self.expiry() - 1) == 1

    def renew(self) -> int:
        """Has alice start a view with fresh keys, and returns the event of her request."""
        view = self.status("view")
        result = self.do("alice", RENEW, DONE, EFFECTIVE)
        until("a new view", lambda: self.status("view") > view)
        return result.event

    def add_blocks(self, count: int) -> None:
        for _ in range(count):
            assert self.post("bob", self.numbered([delete("nothing")]))


def upgraded(ledger: ShortLived) -> None:
    ledger.set_parameters(expiry_blocks_max=EXPIRY_BLOCKS)
    ledger.start()
    entries_of_format_3(ledger)
    answers = agreements_of_format_3(ledger)
    early, late = (ledger.open_ballot(shares("bob", {SPACES: it})) for it in (50, 60))
    ledger.checkpoint()
    ledger.skip(10 * DAY_SECONDS)

    status = json.loads(ledger.command("upgrade consent --format 4 -o json"))
    ledger.expected["since"] = status["since"]
    ledger.group("alice", Case(create("created/", "alice")), Case(remove("removed/")))
    ledger.group("bob", *answers)
    entries_after_the_upgrade(ledger)
    voted, unvoted = (ledger.open_ballot(by_vote(put("voted", it))) for it in "12")
    request = ledger.join_request("applicant", "carol")
    ballot = digest("operation", b"\0\1" + ledger.key("applicant") + request)
    ledger.do("applicant", request, DONE, tally(ballot, 0, 2))
    uses_up_the_views(ledger)
    fills_the_audit_trail(ledger)
    passed_seconds = forgets_an_id(ledger)
    ledger.renew()

    # The ballots of format 3 count as opened by the switch, although they are 10 days older.
    ledger.skip(14 * DAY_SECONDS - passed_seconds - MARGIN_SECONDS)
    ledger.group("alice", Case(early, DONE, EFFECTIVE), Case(voted, DONE, CREATED))
    ledger.skip(2 * MARGIN_SECONDS)
    ledger.group("alice", *(Case(it, NO_BALLOT) for it in (late, unvoted, b"\0\3" + ballot)))
    ledger.group("alice", has_version("queue/1", 2))

    # The marker of format 3 is now 31 days old, and the other one 21 days.
    ledger.skip(7 * DAY_SECONDS)
    ledger.group(
        "alice",
        has_version("queue/1", 0),
        has_version("queue/2", 2),
        Case(put("queue/1", "again"), DONE, CREATED),
        has_version("queue/1", 3),
    )
    ledger.prove_query(Query("history", b"queue/1"), '"version":3', "again")

    # The last state has the height at which this id has become due.
    ledger.post_with_id(ledger.numbered([put("last", "x")]))
    ledger.checkpoint()
    for seconds in (25 * HOUR_SECONDS - MARGIN_SECONDS, 2 * MARGIN_SECONDS):
        ledger.skip(seconds)
        ledger.add_blocks(1)
    ledger.save_proof("absent.proof", ledger.client.get("nothing").proof)
    for key, value in {"voted": "1", "kept/1": "agreed", "old/1": None, "last": "x"}.items():
        ledger.reads(f"get {key}", value)
    ledger.finish()


def entries_of_format_3(ledger: Recorder) -> None:
    ledger.refuses("alice", close("old/"), "requires a ledger of format 4")
    ledger.refuses("alice", put("_private/alice/s/1", SALTED_DIGEST + "@1"))
    ledger.refuses("alice", limit("clerk", ""), "format 3 does not support")
    newer = create_ruled("newer/", {"a": "new > 0.5"}, "alice")
    written = ledger.group(
        "alice",
        Case(create("old/", "alice")),
        Case(put("old/1", "format-3"), DONE, CREATED),
        Case(b"\x11" + terms("queue/", "alice", keep=(1, 0))),
        Case(put("queue/1", "x"), DONE, CREATED),
        Case(delete("queue/1")),
        Case(create("people/", "alice", erases=True)),
        # Here the size class is an ordinary condition, so this has the result of a transaction.
        Case(SIZED),
        Case(newer, BAD_RULES, "the rules do not compile"),
        Case(create_ruled("first/", POSITIVE, "alice")),
        Case(create_ruled("second/", POSITIVE, "alice")),
    )[1]
    ledger.save_proof("submit.proof", written.proof, "format-3")
    ledger.save_proof("get.proof", ledger.client.get("old/1").proof, "format-3")


def agreements_of_format_3(ledger: Recorder) -> list[Case]:
    """Proposes agreements, and returns bob's acceptances with their results under format 4."""

    def accept(agreed: bytes) -> bytes:
        return Agreement(ledger, "alice", ["bob"], agreed, 20 * DAY_SECONDS).accept

    ledger.group("alice", Case(create("kept/", "alice")), Case(create("removed/", "alice")))
    secret, executed = "_private/alice/s/", f"executed {ledger.key('alice').hex()} alice,bob"
    rewritten = "a version in a condition was written after the proposal, which predates format 4, "
    answers = [
        Case(accept(transact({"kept/1": "agreed"})), DONE, executed),
        Case(
            accept(transact({"created/1": "x"})), AGREEMENT, f"space created/ of alice: {NEW_SPACE}"
        ),
        Case(accept(transact({"removed/1": "x"})), AGREEMENT, REMOVED_SPACE),
        Case(
            accept(transact({"a": "x"}, {secret + "1": None})),
            AGREEMENT,
            f"space {secret} of alice: {NEW_SPACE}",
        ),
        Case(
            accept(Transaction.of({"a": "x"}, None, {"later": 1}).to_bytes()),
            AGREEMENT,
            rewritten + AGAIN,
        ),
    ]
    ledger.do("alice", put("later", "x"), DONE, CREATED)
    ledger.command(f"space create {secret} --readers bob --writers alice --as alice")
    ledger.command(f"submit --as alice put {secret}2 sealed-before-the-upgrade")
    ledger.confidential.append("sealed-before-the-upgrade")
    ledger.reads(f"get {secret}2 --as bob", "sealed-before-the-upgrade")
    return answers


def entries_after_the_upgrade(ledger: Recorder) -> None:
    ledger.do("alice", set_rules("second/", 1, POSITIVE))
    fraction = 'space first/ of alice: rule "positive" failed: a number is not a 64-bit integer'
    ledger.group(
        "alice",
        Case(put("first/1", "1.5"), RULE, fraction),
        Case(put("second/1", "1.5"), DONE, CREATED),
        Case(SIZED, DONE, REPLACED),
        Case(forget("people/1")),
        Case(put("queue/2", "x"), DONE, CREATED),
        Case(delete("queue/2")),
        Case(delete("queue/1"), ABSENT),
        Case(limit("clerk", ""), DONE, EFFECTIVE),
        Case(close("old/")),
    )
    confirm(ledger, "old/", *ledger.members)


def uses_up_the_views(ledger: ShortLived) -> None:
    """Requests six new views. The seventh is allowed an hour after the first."""
    events = [ledger.renew() for _ in range(6)]
    [first] = ledger.client.events(events[0], events[0] + 1)
    assert first.time
    allowed = (first.time + timedelta(hours=1)).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
    ledger.do("alice", RENEW, TOO_MANY_VIEWS, allowed)


def forgets_an_id(ledger: ShortLived) -> int:
    """Repeats a transaction before and after its id has expired. Returns the seconds that pass."""
    operation = put("repeated", "x")
    transaction = ledger.numbered([operation])
    ledger.post_with_id(transaction)
    ledger.check("bob", min(transaction), Case(operation, DONE, CREATED))
    for seconds, versions in ((25 * HOUR_SECONDS - MARGIN_SECONDS, 1), (2 * MARGIN_SECONDS, 2)):
        ledger.skip(seconds)
        ledger.add_blocks(EXPIRY_BLOCKS + 2)
        ledger.post_with_id(transaction)
        ledger.group("bob", has_version("repeated", versions))
    return 25 * HOUR_SECONDS + MARGIN_SECONDS
