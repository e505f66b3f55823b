"""Closes prefixes with exactly the records that their companies have seen."""

import json

from operations import (
    CLOSED,
    DENIED,
    DONE,
    NO_SPACE,
    REPLACED,
    RESERVED,
    UNMET,
    Case,
    advance,
    agree,
    by_vote,
    cancel,
    close,
    compact,
    contents,
    create,
    create_ruled,
    creates,
    delete,
    put,
    transact,
)
from recorder import Recorder, until

OTHER_CONTENTS = "the records have another digest, or are still being examined: review them again"
NEEDS_DIGEST = "a consent must name the digest of the records: use advance_closing"
NO_REQUEST = "no closing or request has this prefix"


def waits(operation: bytes, companies: str) -> Case:
    return Case(operation, DONE, f"waiting for {companies}")


def examining(operation: bytes) -> Case:
    return Case(operation, DONE, "examining")


def consents(ledger: Recorder) -> None:
    year = "fees/2024/"
    ledger.do("alice", create("fees/", "everybody"))
    ledger.group("bob", creates(year + "1", "1"), creates(year + "2", "2"))
    ledger.group("haulier", creates(year + "3", "3"))
    segments = "a closing takes whole segments of keys, so its prefix must end with '/'"
    ledger.group(
        "alice",
        Case(delete(year + "2")),
        Case(close("fees/20"), RESERVED, f"space fees/ of alice: {segments}"),
        waits(close(year), "alice,bob,haulier"),
    )

    records = {year + "1": (1, "1"), year + "2": (2, None), year + "3": (1, "3")}
    outdated = advance(year, contents(records))
    only_companies = (
        "only a company's identity key, a key that reads its private fields, or the space's owner "
        "can advance a closing"
    )
    ledger.do("new-till", outdated, DENIED, only_companies)
    ledger.group(
        "bob",
        Case(agree(year), UNMET, NEEDS_DIGEST),
        waits(outdated, "alice,haulier"),
        Case(put(year + "1", "4"), DONE, REPLACED),
        Case(outdated, NO_SPACE, NO_REQUEST),
    )

    consent = advance(year, contents(records | {year + "1": (2, "4")}))
    ledger.group("alice", waits(close(year), "alice,bob,haulier"))
    ledger.group("haulier", Case(outdated, UNMET, OTHER_CONTENTS), Case(cancel(year)))
    ledger.group("alice", waits(close(year), "alice,bob,haulier"), waits(consent, "bob,haulier"))
    ledger.group("haulier", waits(consent, "bob"))
    ledger.group("bob", Case(consent), Case(consent, CLOSED, f"prefix {year} is closed"))
    assert ledger.closing(year)["confirmations"] == []

    # A record that comes to need a frozen key cancels its closing.
    ledger.do("bob", create_ruled("dues/", "new == null || get('fees/' + new) != null", "bob"))
    ledger.group("bob", creates("dues/1", '"2024/1"'))
    until("the cancellation", lambda: not ledger.closing(year))
    ledger.do("alice", close(year), UNMET, "the open record dues/1 still needs fees/2024/1")
    ledger.do("bob", delete("dues/1"))

    # After a vote, a member consents to the digest of the book.
    ledger.vote(by_vote(close(year)), result=b"")
    content = bytes.fromhex(ledger.closing(year)["content"])
    ledger.group("bob", Case(consent, UNMET, OTHER_CONTENTS), Case(advance(year, content)))
    ledger.vote(by_vote(cancel(year)), result=b"")


def batches(ledger: Recorder) -> None:
    """Ends a batch by its work and by its steps. The state root covers the row at which it ends."""
    large = compact("x" * 100_000)
    for number in range(9):
        ledger.group("alice", creates(f"fees/large/{number}", large))
    small = {f"fees/large/small-{number:03}": "0" for number in range(400)}
    ledger.do("alice", transact(small))

    # The space `later/` is examined after the prefix.
    ledger.do("bob", create_ruled("later/", "new == null || get('fees/' + new) != null", "bob"))
    ledger.group("bob", creates("later/1", '"large/small-000"'))
    ledger.group("alice", examining(close("fees/large/")))
    needed = "ended: the open record later/1 still needs fees/large/small-000"
    ledger.do("haulier", advance("fees/large/"), DONE, needed)
    ledger.do("bob", delete("later/1"))
    ledger.group("alice", examining(close("fees/large/")))
    ledger.do("alice", cancel("fees/large/"))

    # The search for signers takes about 3 n² steps for a list of n elements.
    rule = "true || new.all(a, new.all(b, signed('bob')))"
    ledger.do("alice", create_ruled("steps/", rule, "alice"))
    records = {f"steps/{number:03}": compact([0] * 40) for number in range(120)}
    ledger.do("alice", transact(records))
    ledger.group("alice", examining(close("steps/")))
    ledger.group("bob", waits(advance("steps/"), "alice,bob"))
    consent = advance("steps/", contents({key: (1, value) for key, value in records.items()}))
    ledger.group("bob", waits(consent, "alice"))


def leave_requests(ledger: Recorder) -> None:
    """Leaves one request that waits for a consent, and one that is being examined."""
    ledger.group("alice", waits(close("fees/2024/"), "alice,bob,haulier"))
    ledger.group("alice", examining(close("fees/large/")))
    ledger.prove_query("closing-requests", "prefix=fees/", "fees/2024/", "haulier")

    proof = json.loads((ledger.folder / "closing-requests.proof").read_text())
    assert b"efees/large/small-" in bytes.fromhex(proof["map"]), "a small row must end the batch"
