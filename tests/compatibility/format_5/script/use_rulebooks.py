"""Proposes and answers rulebooks, and corrects spaces that have never had an entry.

The ledger never parses a rulebook's text, so these proposals have only a comment as theirs.
`use_fields` puts a real one into effect afterwards.
"""

from collections.abc import Iterable, Sequence
from datetime import UTC, datetime, timedelta

from recorder import (
    AGREEMENT,
    BAD_RULES,
    CONFIDENTIAL,
    CREATED,
    DENIED,
    DONE,
    NEEDS_VOTE,
    OCCUPIED,
    RULE,
    UNMET,
    Case,
    Recorder,
    change,
    delete,
    put,
    terms,
    transact,
)
from use_numbers import remove
from use_register import LIMITED
from use_requests import waits
from use_rules import WEAKER, create_ruled, set_rules
from use_spaces import LOOSER, TABLES

from consortium import format3
from consortium.client import names
from consortium.crypto import digest
from consortium.encoding import part, u
from consortium.format3 import Grant

OUTDATED = "the plan is outdated, because the rulebook, a space or the members have changed"
NOT_OPEN = "no open rulebook has this id"
POSITIVE = {"positive": "new > 0"}


def declare(
    prefix: str,
    owner: str,
    *writers: str,
    rules: dict[str, str] | None = None,
    readers: Iterable[str] = (),
    erases: bool = False,
) -> bytes:
    """Encodes the terms of one space. Unlike the client, it allows a large set of rules."""
    rules = rules or {}
    each = (part(message, 8) + part(source, 16) for message, source in rules.items())
    rule_set = u(8, 1, len(rules)) + b"".join(each)
    settings = terms("", *writers, erases=erases)[4:]
    secrecy = b"\1" + names(readers) + b"\0" if readers else b"\0"
    return part(prefix) + part(owner) + settings + part(rule_set) + secrecy


def propose(
    replaces: int, spaces: Sequence[bytes], current: Sequence[bytes] = (), declarations: bytes = b""
) -> bytes:
    """Encodes a proposal, which needs format 6 if it has `declarations`."""
    tag = b"\x3c" if declarations else b"\x3a"
    basis = digest("operation", b"rulebook basis\0" + u(64, replaces) + b"".join(current))
    edition = "edition = 2 " if declarations else ""
    text = part(f"{edition}# after {replaces}")
    return tag + basis + text + u(8, len(spaces)) + b"".join(spaces) + declarations


class Proposal:
    """A stored proposal, with the operations that answer it.

    The caller says whose consent it needs. The id confirms that, because it covers those names.
    """

    def __init__(
        self,
        ledger: Recorder,
        proposer: str,
        replaces: int,
        spaces: Sequence[bytes],
        current: Sequence[bytes] = (),
        *,
        required: str,
        affected: str = "",
        needs_vote: bool = False,
        declarations: bytes = b"",
    ) -> None:
        operation = propose(replaces, spaces, current, declarations)
        [result] = ledger.group(proposer, Case(operation, DONE, None))
        entry = ledger.client.entry(f"_tables/rulebook,proposal,{proposer}")
        assert entry and entry.time
        deadline = entry.time + timedelta(days=14) - datetime.fromtimestamp(0, UTC)
        value = part(proposer, 8) + u(64, deadline // timedelta(microseconds=1), replaces)
        for members in (required.split(), affected.split()):
            value += u(16, len(members)) + b"".join(part(member, 8) for member in members)
        value += u(8, needs_vote) + operation[1:]
        assert entry.value == value, entry

        self.id = digest("operation", b"rulebook\0" + value)
        assert result.value.decode() == self.id.hex()
        self._answer = b"\x3b" + part(proposer, 8) + self.id
        self.approve, self.reject = self._answer + b"\1\0", self._answer + b"\0\0"

    def approve_with(self, prefix: str, secrets: bytes) -> bytes:
        return self._answer + b"\1\1" + part(prefix) + secrets + bytes(64)


def unused_spaces(ledger: Recorder) -> None:
    of_space = "space draft/ of alice: "
    strict = b"\x18" + terms("draft/", "alice", mode=2)
    strict += b"\1" + part(format3.rule_set(POSITIVE)) + b"\0"
    ledger.group(
        "alice",
        Case(strict),
        Case(change("draft/", mode=0)),
        Case(set_rules("draft/", 1, {"small": "new < 9"})),
        Case(remove("draft/")),
        Case(create_ruled("draft/", {"anything": "true"}, "alice")),
    )
    ledger.group(
        "alice",
        Case(put("draft/1", "1"), DONE, CREATED),
        Case(delete("draft/1")),
        Case(change("draft/", versions=1), NEEDS_VOTE, of_space + LOOSER),
        Case(set_rules("draft/", 4, POSITIVE), NEEDS_VOTE, of_space + WEAKER),
    )

    # Only a vote can take the mark of private fields from a space, even from an unused one.
    of_marked = "space marked/ of alice: "
    has_rules = "removing a space that has rules requires a vote of the members"
    ledger.group(
        "alice",
        Case(create_ruled("marked/", POSITIVE, "alice", "#private-fields")),
        Case(change("marked/", remove=["#private-fields"]), NEEDS_VOTE, of_marked + LOOSER),
        Case(remove("marked/"), NEEDS_VOTE, of_marked + has_rules),
    )


def consent(ledger: Recorder) -> None:
    """Puts three versions into effect, each with another kind of consent."""
    many = {str(number): f"new != {number}" for number in range(128)}
    stock = declare("stock/", "alice", "alice", rules=many)
    only_members = "only the identity key of a voting member can propose or answer a rulebook"
    ledger.do("shop", propose(0, [stock]), DENIED, only_members)
    occupied = "at json/: the prefix has entries, or too many deleted ones"
    too_many = declare("stock/", "alice", "alice", rules=many | {"more": "true"})
    ledger.group(
        "alice",
        Case(propose(1, [stock]), UNMET, OUTDATED),
        Case(propose(0, [too_many]), BAD_RULES, "at stock/: the rules do not compile"),
        Case(propose(0, [declare("json/", "alice", "alice")]), OCCUPIED, occupied),
        Case(transact({"_tables/rulebook": "x"}), DENIED, TABLES),
    )

    # Only alice is named, but f + 1 members must approve.
    first = Proposal(ledger, "alice", 0, [stock], required="alice")
    ledger.do("clerk", first.approve, LIMITED)
    ledger.group("dave", waits(first.approve, "alice"), Case(first.reject))
    ledger.group("alice", waits(first.approve, "1 more"))
    ledger.group(
        "dave",
        Case(first.approve, DONE, "in effect as version 1"),
        Case(first.approve, AGREEMENT, NOT_OPEN),
    )
    last_rule = 'space stock/ of alice: rule "127" is not met'
    ledger.group(
        "alice",
        Case(put("stock/1", "127"), RULE, last_rule),
        Case(put("stock/1", "128"), DONE, CREATED),
    )

    # Alice is only affected, so n - f members can do without her.
    sales = declare("sales/", "bob,carol", "bob", rules=POSITIVE)
    second = Proposal(
        ledger, "bob", 1, [sales, stock], [stock], required="bob carol", affected="alice"
    )
    outdated = Proposal(ledger, "carol", 1, [], required="carol", affected="alice")
    ledger.group("bob", waits(second.approve, "alice,carol"))
    ledger.group("dave", waits(second.approve, "carol"))
    ledger.group(
        "carol",
        Case(second.approve, DONE, "in effect as version 2"),
        Case(outdated.approve, UNMET, OUTDATED),
        Case(outdated.reject),
        Case(outdated.reject, AGREEMENT, NOT_OPEN),
    )
    agreed = '{"approved":["bob","carol","dave"],"bound":["alice","bob","carol"]}'
    assert ledger.client.get("_tables/rulebook,agreed").value == agreed.encode()

    # A used space loses its rules only by a vote, and never becomes forgettable.
    erasable = declare("stock/", "alice", "alice", erases=True)
    used = "at stock/: a space that has had entries cannot change how it stores them"
    ledger.do("alice", propose(2, [erasable], [stock]), BAD_RULES, used)
    spaces = [
        declare("sales/", "bob,carol", "bob", erases=True),
        declare("stock/", "alice", "alice"),
    ]
    third = Proposal(
        ledger, "alice", 2, spaces, [sales, stock], required="alice bob carol", needs_vote=True
    )
    ledger.group("alice", waits(third.approve, "bob,carol"))
    ledger.group("bob", waits(third.approve, "carol"))
    ledger.do("carol", third.approve, DONE, "in effect as version 3")
    ledger.do("alice", put("stock/2", "127"), DONE, CREATED)


def secrets(ledger: Recorder) -> None:
    """Creates a confidential space and adds a reader. Members do not verify the signatures."""
    prefix, dave, carol = (
        "_private/dave/plans/",
        ledger.key("dave").hex(),
        ledger.key("carol").hex(),
    )
    plans = declare(prefix, "dave", "dave", readers=["dave"])
    new = b"\0" + ledger.genesis.chain + b"\1" + prefix.encode().ljust(32) + bytes(32)
    new += format3.readers_and_grants({dave: "dave"}, [Grant(dave, 1, 0, bytes(112))])
    fourth = Proposal(ledger, "dave", 3, [plans], required="dave", affected="alice bob carol")
    missing = (
        "an approval must have the secrets of exactly those confidential spaces that the member "
        "creates or whose readers it changes"
    )
    ledger.group(
        "dave",
        Case(fourth.approve, CONFIDENTIAL, missing),
        waits(fourth.approve_with(prefix, new), "2 more"),
    )
    ledger.group("alice", waits(fourth.approve, "1 more"))
    ledger.do("bob", fourth.approve, DONE, "in effect as version 4")

    def adding(readers: dict[str, str]) -> bytes:
        grants = [Grant(key, 1, 0, bytes(112)) for key in readers]
        operation = format3.change_readers(prefix.encode(), 0, grants, add=readers)
        return fifth.approve_with(prefix, b"\1" + operation[1 + len(part(prefix)) :])

    shared = declare(prefix, "dave", "dave", readers=["carol", "dave"])
    fifth = Proposal(ledger, "dave", 4, [shared], [plans], required="carol dave")
    others = f"at {prefix}: its owner's secrets are not for the declared readers"
    ledger.group(
        "dave",
        Case(adding({ledger.key("bob").hex(): "bob"}), CONFIDENTIAL, others),
        waits(adding({carol: "carol"}), "carol"),
    )
    ledger.do("carol", fifth.approve, DONE, "in effect as version 5")
