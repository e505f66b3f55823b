"""Writes the stored ledgers of format 3 with a given build of the program.

    export PYTHONPATH=clients/python
    python3 tests/compatibility/format_3/script/write_ledgers.py PROGRAM OUTPUT_DIRECTORY

It needs PostgreSQL, libfaketime, and the dependencies of the Python client with the extra
`confidential`. The ledgers in `tests/compatibility` are never written again, because their purpose
is to show what the release that froze the format did. This script says what they contain, and
the scripts of later formats import its modules.
"""

import json
import sys
import tempfile
from pathlib import Path

import use_readers
import use_rules
import use_spaces
import use_tables
from recorder import (
    ABSENT,
    CONFIDENTIAL,
    CREATED,
    DONE,
    EFFECTIVE,
    FELL,
    REPLACED,
    RESERVED,
    RULE,
    TIMEOUT_SECONDS,
    UNMET,
    ZERO,
    Case,
    Recorder,
    by_vote,
    change,
    create,
    delete,
    put,
    tally,
    transact,
    until,
)

from consortium.crypto import digest
from consortium.encoding import part
from consortium.records import Query

PROBE = transact({}, {"_private/": ""})
"""The operation whose execution proves to a client that the ledger does not have format 3."""


def founded(ledger: Recorder) -> None:
    """Fills a closed ledger of format 3."""
    ledger.start()
    ledger.refuses("alice", PROBE)
    for signer in ("stranger", ZERO):
        ledger.vote(b"\0\x0e" + ledger.key(signer) + b"\1")
    ledger.name_client("bob", "shop")
    use_spaces.entries(ledger)
    use_spaces.spaces(ledger)
    use_spaces.forgettable_values(ledger)
    use_spaces.removals(ledger)
    use_rules.business_rules(ledger)
    use_rules.changes_within_a_block(ledger)
    use_rules.language(ledger)
    use_rules.agreements(ledger)
    use_readers.values(ledger)
    use_readers.rejections(ledger)
    use_tables.tables(ledger)
    use_spaces.a_member_comes_and_goes(ledger)
    ledger.run("key", "rotate", "--dir", "ledger/alice")
    until("a new view", lambda: ledger.api.ask("/v1/status", TIMEOUT_SECONDS)["view"] > 0)
    use_spaces.quotas(ledger)

    # These are unfinished both in the checkpoint and in the last block.
    waiting = use_rules.leave_open(ledger).hex()
    ballot = ledger.open_ballot(use_spaces.shares("dave", {use_spaces.SPACES: 1}))[2:]
    ledger.expected["open_ballot"] = ballot.hex()
    invitation = b"\0\x21" + ledger.key("frank") + part("frank")
    ledger.do("bob", invitation, DONE, tally(digest("operation", invitation), 1, 3))
    replacement = b"\0\x21" + ledger.key("grace") + part("grace")
    replacement += digest("member", ledger.key("dave"))
    ledger.do("bob", replacement, DONE, tally(digest("operation", replacement), 1, 3))
    ledger.checkpoint()

    ledger.command(f"submit --as bob put {use_readers.DEALS}4 after-the-checkpoint")
    ledger.reads(f"get {use_readers.DEALS}4 --as alice", "after-the-checkpoint")
    ledger.expected["repeated"] = json.loads(
        ledger.command("submit --key shop --id order-17 put notes/2 ordered -o json")
    )["height"]
    agreement = ledger.client.agreement(waiting)
    assert agreement and agreement.state == "open"
    ledger.finish()
    token = ledger.run("token", "add", "auditor", "--may", "read", "--dir", "ledger/dave")
    (ledger.folder / "auditor.token").write_text(token)


def upgraded(ledger: Recorder) -> None:
    """Writes what only format 2 allows, upgrades the ledger, and shows what becomes of that."""
    ledger.set_parameters(remembered_max=1024)
    ledger.start()
    ledger.do(ZERO, put("zero", "x"), DONE, CREATED)
    ledger.group(
        "alice",
        Case(create("notes/", "alice", "bob")),
        Case(put("notes/1", "format-2"), DONE, CREATED),
        Case(put("bob/1", "squatter"), DONE, CREATED),
        Case(put("digest", use_spaces.SALTED_DIGEST), DONE, CREATED),
        Case(put("_private/plain", "x"), DONE, CREATED),
        Case(create("_private/old/", "alice")),
        Case(PROBE, UNMET, "condition 0 does not hold"),
        Case(put("_private/", ""), DONE, CREATED),
        Case(PROBE),
        Case(delete("_private/")),
    )
    ledger.command("submit --as alice put _private/probed plain")
    invite = b"\0\1" + ledger.key("applicant")
    ledger.do("alice", invite, DONE, tally(digest("operation", invite), 1, 2))
    before = ledger.do("stranger", put("unnamed", "format-2"), DONE, CREATED)
    ledger.save_proof("submit.proof", before.proof, "format-2")
    ledger.save_proof("get.proof", ledger.client.get("notes/1").proof, "format-2")
    ledger.checkpoint()

    status = json.loads(ledger.command("upgrade consent --format 3 -o json"))
    ledger.expected["since"] = status["since"]
    ledger.refuses("alice", PROBE)
    ledger.reads("submit --as alice put _private/probed again", None)
    ledger.reads("get _private/probed", "plain")
    ledger.group(
        "alice",
        Case(put("notes/1", "format-3"), DONE, REPLACED),
        Case(put("bob/1", "x"), RESERVED, use_spaces.reserved_for("bob")),
        Case(put("digest", use_spaces.SALTED_DIGEST), RESERVED, use_spaces.MISPLACED_DIGEST),
        Case(put("_private/old/1", use_readers.envelope(1)), CONFIDENTIAL, use_readers.OUTSIDE),
        Case(delete("_private/plain")),
    )
    ledger.do("bob", use_spaces.claim("bob/", "bob"))
    ledger.vote(by_vote(b"\x17" + part("")), DONE, b"")
    ledger.reads(f"get notes/1 --at {before.height}", "format-2")
    for key, value in {"notes/1": "format-3", "zero": "x", "bob/1": None, "unnamed": None}.items():
        ledger.reads(f"get {key}", value)
    ledger.save_proof("absent.proof", ledger.client.get("unnamed").proof)

    extends_older_data(ledger)

    # The first request binds the ballot from format 2. A different request ends that ballot.
    for name, approvals in (("carol", 1), ("mallory", 0)):
        request = ledger.join_request("applicant", name)
        ballot = digest("operation", invite + request)
        ledger.do("applicant", request, DONE, tally(ballot, approvals, 2))
    ledger.do("bob", b"\0\3" + digest("operation", invite), 265)
    ledger.do("bob", b"\0\4" + ballot, DONE, FELL)

    # A client uses up alice's room for remembered transactions. She revokes it, and closes the
    # ledger, with her reserve. Bob still has his share.
    ledger.name_client("alice", "flood")
    groups = [ledger.numbered([delete("nothing")] * 256) for _ in range(4)]
    ledger.expected["flood"] = sum(ledger.post("flood", it) for it in groups)
    # A quarter of the 1,024 is divided 4 : 4 : 1, which leaves a common room of 770.
    events = ledger.client.events(0, ledger.do("bob", delete("nothing"), ABSENT).event)
    assert sum(it.signer in ("alice", "alice/flood") for it in events) == 113 + 770
    assert not ledger.post("alice", ledger.numbered([delete("nothing")]))
    ledger.do("alice", b"\0\x14" + part("flood"), DONE, EFFECTIVE)
    ledger.vote(b"\0\x0e" + b"every client that a member names" + b"\1")
    ledger.reads("submit --key stranger put closed x", None)
    ledger.checkpoint()
    ledger.do("bob", put("bob/2", "after-the-checkpoint"), DONE, CREATED)
    ledger.reads("get bob/2", "after-the-checkpoint")
    ledger.finish()


def extends_older_data(ledger: Recorder) -> None:
    """Gives joint owners, rules and an agreement to a space of format 2, and encrypts a value."""
    ledger.do("alice", change("notes/", "alice,bob"))
    rules = use_rules.set_rules("notes/", 0, {"both sign": "signed('alice') && signed('bob')"})
    ledger.do("alice", rules, DONE, "waiting for bob")
    ledger.do("bob", rules)
    unmet = 'space notes/ of alice,bob: rule "both sign" is not met'
    ledger.do("bob", put("notes/1", "alone"), RULE, unmet)
    deal = use_rules.Agreement(ledger, "alice", ["bob"], transact({"notes/2": "agreed"}))
    ledger.do("bob", deal.accept, DONE, f"executed {ledger.key('alice').hex()} alice,bob")
    ledger.prove_query(Query("provenance", b"notes/2"), "agreed", "both sign")
    ledger.prove_query(Query("history", b"notes/1"), "format-2", "format-3")

    ledger.command("space create _private/alice/s/ --readers bob --writers alice --as alice")
    ledger.command("submit --as alice put _private/alice/s/1 sealed-after-the-upgrade")
    ledger.confidential.append("sealed-after-the-upgrade")
    ledger.reads("get _private/alice/s/1 --as bob", "sealed-after-the-upgrade")
    ledger.command("disclose _private/alice/s/1 --proof disclosure.proof --as bob")
    ledger.proof("disclosure.proof", "sealed-after-the-upgrade")
    ledger.vote(use_spaces.shares("bob", {use_spaces.SPACES: 5}))


def main(program: str, output: Path) -> None:
    with tempfile.TemporaryDirectory() as temporary:
        folder, members = Path(temporary).resolve(), ["alice", "bob", "carol", "dave"]
        first = Recorder(
            program, folder / "founded", members, "--format", "3", "--clients", "members"
        )
        second = Recorder(program, folder / "upgraded", members[:2], "--format", "2")
        try:
            founded(first)
            upgraded(second)
        finally:
            first.stop()
            second.stop()
        first.pack(output / "format-3.tar.xz")
        second.pack(output / "format-3-upgraded.tar.xz")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(str(Path(sys.argv[1]).resolve()), Path(sys.argv[2]))
