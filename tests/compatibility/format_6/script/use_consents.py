"""Consents to closings with a desk's key and as joint owners, and takes a consent back."""

from recorder import CREATED, DENIED, DONE, Case, Recorder, change, create, put
from use_closings import close, closing
from use_fields import new_space
from use_readers import announce
from use_requests import agree, cancel, waits

CANNOT_CONSENT = (
    "only a voting member's identity key, or a key that reads its private fields, can consent to a "
    "closing"
)


def consents(ledger: Recorder) -> None:
    ledger.name_client("carol", "desk")
    ledger.do("desk", announce(0))
    ledger.do("carol", new_space(ledger, "_private/carol/_fields/company/", "carol", "carol/desk"))
    ledger.do("alice", create("years/", "everybody"))
    ledger.do("bob", put("years/1/bob", "x"), DONE, CREATED)
    ledger.do("bob", put("years/2/bob", "x"), DONE, CREATED)
    ledger.do("carol", put("years/1/carol", "x"), DONE, CREATED)

    year = "years/1/"
    not_owner = "space years/ of alice: the signer is not its owner"
    ledger.group("alice", waits(close(year), "bob,carol"))
    ledger.group(
        "shop", Case(agree(year), DENIED, CANNOT_CONSENT), Case(cancel(year), DENIED, not_owner)
    )
    ledger.do("desk", cancel(year))
    ledger.group("alice", waits(close(year), "bob,carol"))
    ledger.group("desk", waits(agree(year), "bob"))
    ledger.do("carol", cancel(year))

    # Carol has not written here, so her consent gives her no right to cancel.
    ledger.group("alice", waits(close("years/2/"), "bob"))
    ledger.group(
        "carol", waits(agree("years/2/"), "bob"), Case(cancel("years/2/"), DENIED, not_owner)
    )

    # Both owners have agreed by asking.
    ledger.group("alice", Case(change("years/", "alice,bob")), waits(close(year), "bob"))
    ledger.group("bob", waits(close(year), "carol"))
    ledger.do("desk", agree(year))
    assert len(closing(ledger, year)["confirmations"]) == 3
    ledger.group("alice", waits(close("years/2/"), "bob"))
    ledger.do("bob", close("years/2/"))
    assert len(closing(ledger, "years/2/")["confirmations"]) == 2
