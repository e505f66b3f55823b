"""Admits partners and newcomers, and signs with shared signatures and replaced keys."""

import json
import secrets
import shutil
from hashlib import sha256

from operations import (
    DONE,
    EFFECTIVE,
    NAME_USED,
    NO_CHANGE,
    NO_SPONSOR,
    NO_VOTE,
    NOT_INVITED,
    REGISTER_FULL,
    REPLACED,
    Case,
    by_vote,
    create,
    creates,
    delete,
    on_partner,
    put,
    shows,
)
from recorder import DAY_SECONDS, EXPIRY_HEIGHT, Recorder, until
from use_spaces import HELLO

from consortium.crypto import digest
from consortium.encoding import part, u

INVITE, WITHDRAW, JOIN, ASK, SPONSOR, SUSPEND, REPLACE_KEY, MOVE_KEY, MOVE_REMOVAL = range(9)
MOTION = by_vote(delete("notes/nothing"))


def effective(operation: bytes) -> Case:
    return Case(operation, DONE, EFFECTIVE)


def invitation(ledger: Recorder, name: str, sponsor: str) -> bytes:
    return on_partner(INVITE, part(name), ledger.key(name), part(sponsor))


def admit(ledger: Recorder, name: str) -> None:
    """Admits a partner of alice with the commands, which give it a directory."""
    join = ["member", "join", "--partner", "--dir", name]
    ledger.run(*join, "--genesis", "ledger/genesis.json", "--api", ledger.address)
    ledger.group("alice", effective(invitation(ledger, name, "alice")))
    ledger.run(*join)


def partners(ledger: Recorder) -> None:
    """Takes `shop` through every operation on partners."""
    shop = part("shop")
    invite = invitation(ledger, "shop", "alice")
    withdraw = on_partner(WITHDRAW, shop, ledger.key("shop"))
    ledger.group(
        "alice",
        Case(on_partner(INVITE, part("Bob"), ledger.key("shop"), part("alice")), NAME_USED),
        Case(withdraw, NOT_INVITED),
        effective(invite),
        effective(withdraw),
        effective(invite),
    )
    ledger.group(
        "bob", Case(invite, NOT_INVITED), Case(invitation(ledger, "shop", "bob"), NAME_USED)
    )
    ledger.group("shop", effective(on_partner(JOIN, shop)))
    ledger.group("shop", Case(MOTION, NO_VOTE), Case(create("shop/", "shop")))

    # A partner has 16 clients. Its storage moves with it to the next sponsor.
    names = [f"shop-{number}" for number in range(17)]
    namings = [ledger.naming("shop", name, name) for name in names]
    ledger.group("shop", *map(effective, namings[:16]), Case(namings[16], REGISTER_FULL))
    ledger.group("shop-0", creates("shop/1", HELLO))
    ledger.do("bob", on_partner(SPONSOR, shop), NOT_INVITED)
    ledger.group("shop", effective(on_partner(ASK, part("bob"))))
    ledger.group("bob", effective(on_partner(SPONSOR, shop)))

    suspend = on_partner(SUSPEND, shop)
    ledger.group("bob", effective(suspend), Case(suspend, NO_CHANGE))
    ledger.group("shop", Case(put("shop/2", HELLO), NO_SPONSOR), shows("shop/1", HELLO))
    ledger.group("bob", effective(on_partner(SPONSOR, shop)))

    def request(signer: str) -> bytes:
        return ledger.key_request(signer, "partner#key", "shop")

    ledger.group("shop", effective(on_partner(REPLACE_KEY, request("second-shop"))))
    ledger.group("second-shop", creates("shop/2", HELLO))
    ledger.vote(on_partner(MOVE_KEY, shop, request("third-shop")))
    ledger.group("third-shop", creates("shop/3", HELLO))
    ledger.vote(on_partner(MOVE_REMOVAL, shop))
    ledger.do("alice", invitation(ledger, "shop", "alice"), NAME_USED)

    for file in ledger.folder.glob("home/*shop*.key"):
        file.unlink()


def open_requests(ledger: Recorder) -> None:
    """Leaves an invitation, a request for a sponsor and a suspension in the register."""
    ledger.group(
        "bob",
        effective(invitation(ledger, "invited", "bob")),
        effective(invitation(ledger, "suspended", "bob")),
    )
    ledger.group("suspended", effective(on_partner(JOIN, part("suspended"))))
    ledger.group("suspended", effective(on_partner(ASK, part("alice"))))
    ledger.group("bob", effective(on_partner(SUSPEND, part("suspended"))))


def a_partner_earns_a_vote(ledger: Recorder) -> None:
    """Lets the partner `erin` start a member, which votes once it has caught up, and leave."""

    def committee_size() -> int:
        members = ledger.ask("membership")["members"]
        return sum(member["status"] == "seated" for member in members)

    admit(ledger, "erin")
    ledger.do("erin", MOTION, NO_VOTE)
    ledger.vote(b"\0\x21" + ledger.key("erin") + part("erin"))

    # The unused ledger only finds free ports.
    ledger.run("init", "--names", "erin", "--dir", "ports")
    genesis = json.loads((ledger.folder / "ports/genesis.json").read_text())
    address = genesis["founders"][0]["address"]
    ledger.run("member", "join", "--address", address, "--dir", "erin")
    ledger.do("erin", MOTION, NO_VOTE)

    shutil.copy(ledger.folder / "ports/erin/member.toml", ledger.folder / "erin")
    member = ledger.spawn("start", "--dir", "erin")
    until("the third seat", lambda: committee_size() == 3)
    ballot = digest("operation", MOTION)
    ledger.do("erin", MOTION, DONE, b"\1" + ballot + u(32, 1, 3))
    ledger.do("bob", b"\0\4" + ballot, DONE, b"\2")

    ledger.group("erin", effective(b"\0\5"))
    until("the end of the view", lambda: len(ledger.ask("membership")["members"]) == 2)
    member.terminate()
    member.wait()
    for name in ("erin", "ports"):
        shutil.rmtree(ledger.folder / name)


def a_newcomer_has_no_vote(ledger: Recorder) -> None:
    """Lets `frank` join and never start. Every later ballot shows that he does not count."""
    ledger.vote(b"\0\x21" + ledger.key("frank") + part("frank"))

    # The address is empty, so that the stored ledger never dials it.
    consensus = ledger.key("frank-consensus")
    fields = bytes(8 + 32) + ledger.key("frank") + consensus
    proof = ledger.sign("frank-consensus", "possess", fields)
    proof += ledger.sign("frank", "certify", fields)
    join = b"\0\2" + part("frank") + part("") + b"\0" + consensus + proof
    ledger.group("frank", effective(join))
    ledger.do("frank", MOTION, NO_VOTE)


def signed_bundle(ledger: Recorder, signer: str, operations: dict[int, bytes]) -> bytes:
    """Signs up to four transactions with one signature."""
    groups = [
        u(64, 1, sequence, EXPIRY_HEIGHT) + part(operation, 64) + secrets.token_bytes(16)
        for sequence, operation in operations.items()
    ]
    leaves = [sha256(b"\0" + group).digest() for group in groups]
    leaves += [bytes(32)] * (4 - len(groups))
    halves = [sha256(b"\1" + leaves[left] + leaves[left + 1]).digest() for left in (0, 2)]
    root = sha256(b"\1" + halves[0] + halves[1]).digest()

    key = ledger.key(signer)
    signature = ledger.sign(signer, "group", key, root, b"\1")
    bundle = b""
    for position, group in enumerate(groups):
        path = leaves[position ^ 1] + halves[position // 2 ^ 1]
        bundle += key + part(group + u(8, position) + path, 64) + signature
    return bundle


def shared_signatures(ledger: Recorder) -> None:
    cases = [creates(f"notes/shared-{number}", HELLO) for number in range(3)]
    operations = ledger.numbered(case.operation for case in cases)
    ledger.send(signed_bundle(ledger, "bob", operations))

    results = [ledger.check("bob", *pair) for pair in zip(operations, cases, strict=True)]
    ledger.save_proof("shared.proof", results[2].proof, "notes/shared-2")


def write_with_id(ledger: Recorder) -> None:
    """Makes the write that a test repeats with the name's next key."""
    ledger.group("bob", effective(ledger.naming("bob", "till", "till")))
    line = f"submit --key till --id sale-17 put notes/sale {HELLO} -o json"
    ledger.expected["repeated"] = json.loads(ledger.command(line))["height"]


def replaced_key(ledger: Recorder) -> None:
    """Gives `bob/till` a second key, which is then listed with its ids, and lets those fall due."""
    sale = put("notes/sale", HELLO)
    ledger.group("bob", effective(b"\0\x14" + part("till")))
    ledger.group("bob", effective(ledger.naming("bob", "till", "new-till")))

    twin = ledger.numbered([sale])
    ledger.refuses("new-till", twin, "id_in_use")
    ledger.post("new-till", twin, EXPIRY_HEIGHT - 1)
    ledger.check("new-till", min(twin), Case(sale, DONE, REPLACED))

    # The first pause holds the twin's chunk, and the second makes it due.
    for day in range(2):
        ledger.skip(DAY_SECONDS + 2 * 3600)
        ledger.group("new-till", creates(f"notes/day-{day}", HELLO))
    ledger.do("new-till", sale, DONE, REPLACED)
