"""Uses what format 7 requires of a ledger that has no rulebook yet."""

from operations import (
    ERASED,
    RESTORES,
    RULE,
    UNDECLARED,
    UNMET,
    Case,
    by_vote,
    count_key,
    create,
    create_ruled,
    creates,
    forget,
    has_count,
    put,
    remove_account,
    remove_space,
    shows,
    transact,
)
from recorder import Recorder

HELLO = '{"text":"hello"}'


def begin(ledger: Recorder) -> None:
    """Starts the ledger, and writes the proofs that every stored ledger has."""
    ledger.start()
    for member in ("alice", "bob"):
        ledger.command(f"reading-key announce --as {member}")

    ledger.do("alice", create("notes/", "alice", "bob"))
    [written] = ledger.group("alice", creates("notes/greeting", HELLO))
    ledger.save_proof("submit.proof", written.proof, "hello")
    ledger.prove("get.proof", "get notes/greeting --as alice", "hello")
    ledger.save_proof("absent.proof", ledger.ask("record?key=nothing&certified=true")["proof"])


def required_spaces(ledger: Recorder) -> None:
    """A member orders a value outside the spaces only if it still sees a space there."""
    ledger.refuses("alice", ledger.numbered([put("outside", "x")]), "undeclared")
    ledger.do("alice", create("brief/", "alice"))
    ledger.group(
        "alice",
        Case(remove_space("brief/")),
        Case(put("brief/1", "x"), UNDECLARED, "the key lies in no space"),
    )


def final_erasures(ledger: Recorder) -> None:
    key = "people/1"
    ledger.do("alice", create("people/", "alice", erases=True))
    not_uploaded = put(key, "forgettable:" + "5a" * 32)
    ledger.refuses("alice", ledger.numbered([not_uploaded]), "value_missing")

    first = ledger.upload(key, '{"name":"secret-ada"}')
    ledger.group("alice", creates(key, first))
    ledger.group("alice", Case(forget(key)), has_count(key, 1))
    ledger.confidential.append("secret-")

    def refill(versions: dict[str, int]) -> bytes:
        return transact({key: ledger.upload(key, '{"name":"Grace"}')}, versions)

    ledger.do("alice", refill({}), ERASED, f"space people/ of alice: {RESTORES}")
    ledger.do("alice", refill({count_key(key): 0}), UNMET, "condition 0 does not hold")
    ledger.do("alice", refill({count_key(key): 1}))


def companies_in_rules(ledger: Recorder) -> None:
    """Runs while `frank` is a newcomer, `haulier` a partner, and `shop` has been removed."""
    ledger.do("alice", create_ruled("names/", "company(new)", "alice"))

    cases = [creates(f"names/{name}", f'"{name}"') for name in ("bob", "frank", "haulier")]
    for name in ("shop", "bob/till", "Bob"):
        unmet = 'space names/ of alice: rule "r" is not met'
        cases.append(Case(put("names/other", f'"{name}"'), RULE, unmet))
    ledger.group("alice", *cases)


def removals(ledger: Recorder) -> None:
    """A vote removes only the records that no other company can write or sign."""
    ledger.group(
        "bob",
        Case(create("bob/own/", "bob")),
        Case(create("bob/shared/", "alice", "bob")),
        Case(create_ruled("bob/ruled/", "true", "bob")),
    )
    keys = ["bob/own/1", "bob/shared/1", "bob/ruled/1", "notes/bob"]
    ledger.group("bob", *(creates(key, HELLO) for key in keys))

    ledger.vote(by_vote(remove_account("bob")), result=b"")
    ledger.group("alice", shows(keys[0], None), *(shows(key, HELLO) for key in keys[1:]))
    ledger.command("reading-key announce --as bob")
