"""Limits what clients can change, invites a member with an address, and fills the audit trail."""

import json
import socket
from typing import Any

from recorder import (
    CREATED,
    DENIED,
    DONE,
    EFFECTIVE,
    TIMEOUT_SECONDS,
    Case,
    Recorder,
    change,
    create,
    delete,
    put,
    transact,
    until,
)
from use_closings import close
from use_readers import announce
from use_rules import Agreement, proposal

from consortium.crypto import digest
from consortium.encoding import part

TAKEN, REGISTER_FULL, NO_CHANGE, OTHER_ADDRESS, LIMITED = 261, 267, 270, 285, 286


def limit(client: str, prefixes: str | None) -> bytes:
    """Sets a limit, which is read-only without prefixes, or lifts it with None."""
    return b"\0\x23" + part(client) + (b"" if prefixes is None else part(prefixes))


def effective(operation: bytes) -> Case:
    return Case(operation, DONE, EFFECTIVE)


def limits(ledger: Recorder) -> None:
    ledger.group(
        "carol",
        effective(limit("clerk", "desk/,inbox/")),
        effective(limit("auditor", "")),
        Case(limit("auditor", ""), NO_CHANGE),
        Case(limit("nobody", None), NO_CHANGE),
    )
    for client in ("clerk", "auditor"):
        ledger.name_client("carol", client)
    get = Case(b"\2" + part("desk/1"), DONE, "x")
    ledger.group(
        "clerk",
        Case(put("desk/1", "x"), DONE, CREATED),
        Case(transact({"desk/2": "x", "inbox/1": "x"}, {"greeting": "hello"})),
        Case(create("desk/own/", "carol")),
        Case(put("desk", "x"), LIMITED),
        Case(transact({"desk/3": "x", "outside": "x"}), LIMITED),
        Case(create("inb", "carol"), LIMITED),
        Case(close("ledgers/2025/"), LIMITED),
        Case(proposal(["bob"], transact({"outside": "x"})), LIMITED),
        Case(limit("clerk", None), LIMITED),
    )
    ledger.group(
        "auditor",
        get,
        Case(announce(0)),
        Case(delete("desk/1"), LIMITED),
        Case(transact({}, {"desk/1": "x"}), LIMITED),
    )
    # This transaction is marked as having an id, but a read-only key gets no record.
    ledger.group("auditor", get)

    read_only = "carol/auditor is read-only"
    ledger.group(
        "alice",
        Case(change("notes/", "carol/auditor"), DENIED, read_only),
        Case(proposal(["carol/auditor"], transact({"a": "x"})), DENIED, read_only),
    )
    ledger.group(
        "dave",
        *(effective(limit(f"c{number}", "")) for number in range(128)),
        Case(limit("more", ""), REGISTER_FULL),
        effective(limit("c0", "a")),
        *(effective(limit(f"c{number}", None)) for number in range(2, 128)),
    )


def limits_in_agreements(ledger: Recorder) -> None:
    """Limits a client after it has proposed one agreement and accepted another."""
    ledger.name_client("carol", "agent")
    proposed = Agreement(ledger, "agent", ["bob"], transact({"terms/1": "x"}))
    accepted = Agreement(ledger, "alice", ["bob", "carol"], transact({"terms/2": "x"}))
    ledger.do("agent", accepted.accept, DONE, "waiting for bob")
    ledger.group("carol", effective(limit("agent", "desk/")))
    exceeds = "the agreement exceeds the limit of carol/agent"
    ledger.group("agent", Case(accepted.accept, LIMITED), Case(accepted.reject, DENIED, exceeds))
    ledger.group(
        "bob",
        Case(proposed.accept, DENIED, exceeds),
        Case(accepted.accept, DONE, "waiting for carol"),
    )
    ledger.group("carol", effective(limit("agent", None)))
    ledger.do("bob", proposed.accept, DONE, f"executed {ledger.key('agent').hex()} carol/agent,bob")


def invitation(ledger: Recorder, signer: str, name: str, address: str) -> bytes:
    return b"\0\x22" + ledger.key(signer) + part(name) + part(address)


def addresses(ledger: Recorder) -> None:
    """Admits frank, who leaves again so that the stored ledger never dials his address."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        address = f"127.0.0.1:{server.getsockname()[1]}"
        ledger.do("alice", invitation(ledger, "frank", "bob", address), TAKEN)
        ledger.vote(invitation(ledger, "frank", "frank", address))
        ledger.do("frank", ledger.join_request("frank", "frank"), OTHER_ADDRESS, address)
        ledger.group("frank", effective(ledger.join_request("frank", "frank", address)))
        ledger.group("frank", effective(b"\0\5"))
        until("frank to be gone", lambda: address not in ledger.command("member list -o json"))


def fills_the_audit_trail(ledger: Recorder) -> None:
    """Has bob add 1,100 entries, which push out only his own. He keeps his address in the end."""

    def trail() -> list[dict[str, Any]]:
        return list(ledger.api.ask("/v1/ballots?history=true", TIMEOUT_SECONDS)["history"])

    before = trail()
    founders = json.loads((ledger.folder / "ledger/genesis.json").read_text())["founders"]
    [own] = (it["address"] for it in founders if it["name"] == "bob")
    moves = [b"\0\x0a" + part(it) for it in (own.replace("127.0.0.1", "localhost"), own)]
    for _ in range(5):
        assert ledger.post("bob", ledger.numbered(moves * 110)) == 220
    after = trail()
    others = [it for it in before if not it["by"] or it["by"]["name"] != "bob"]
    assert len(after) == 1024 and others and after[: len(others)] == others


def leave_open(ledger: Recorder) -> None:
    """Opens a ballot that expires before any test can vote on it."""
    replacement = invitation(ledger, "grace", "grace", "grace.invalid:7100")
    approve = ledger.open_ballot(replacement + digest("member", ledger.key("dave")))
    ledger.expected["open_ballot"] = approve[2:].hex()
