"""Uses confidential spaces.

The commands write the values, because the tests must decrypt what this release encrypts. The
rejected operations are built here, since no client would send them.
"""

from collections.abc import Iterable

from recorder import (
    BAD_RULES,
    CONFIDENTIAL,
    DENIED,
    DONE,
    EFFECTIVE,
    STALE_EPOCH,
    Case,
    Recorder,
    change,
    create,
    delete,
    put,
    terms,
)
from use_spaces import TABLES

from consortium import format3
from consortium.confidential import ReadingSecret
from consortium.encoding import part, u
from consortium.format3 import Grant
from consortium.records import Query

DEALS, BIDS = "_private/alice/deals/", "_private/alice/bids/"
OUTSIDE = "a value under _private/ must be in a confidential space"


def envelope(epoch: int, names: int = 1) -> bytes:
    """Returns bytes that have the form of an envelope, but do not open."""
    return u(8, names) + u(32, epoch) + bytes(64 + 64 + 16)


def announce(generation: int) -> bytes:
    return b"\x1a" + ReadingSecret.derive(bytes(32), generation).public.encoded


def values(ledger: Recorder) -> None:
    def write(signer: str, key: str, value: str) -> None:
        ledger.command(f"submit --as {signer} put {key} {value}")
        ledger.confidential.append(value)

    def readers(options: str) -> None:
        ledger.command(f"space change {DEALS} {options} --as alice")

    ledger.command(f"space create {DEALS} --readers bob --writers alice,bob --as alice")
    write("alice", DEALS + "1", "price-in-epoch-1")
    readers("--add-readers carol")
    ledger.command("reading-key announce --key shop")
    readers("--add-readers bob/shop --from-now")
    write("bob", DEALS + "2", "price-in-epoch-2")
    ledger.command("reading-key replace --as bob")
    readers("--remove-readers carol")
    write("alice", DEALS + "3", "price-in-epoch-3")
    epochs = {"--as alice": "123", "--as bob": "123", "--as carol": "12", "--key shop": "23"}
    for reader, granted in (epochs | {"--as dave": ""}).items():
        for epoch in "123" if granted else "1":
            value = f"price-in-epoch-{epoch}" if epoch in granted else None
            ledger.reads(f"get {DEALS}{epoch} {reader}", value)

    ledger.command(f"space create {BIDS} --readers bob --writers alice --hide-keys --as alice")
    write("alice", BIDS + "zeppelin", "first-margin")
    proposed = ledger.command(f"propose --as alice --with bob put {BIDS}zeppelin agreed-margin")
    ledger.command(f"accept {proposed} --as bob")
    ledger.confidential += ["zeppelin", "agreed-margin"]
    ledger.reads(f"get {BIDS}zeppelin --as bob", "agreed-margin")

    ledger.command(f"disclose {DEALS}2 --proof visible.proof --as alice")
    ledger.proof("visible.proof", "price-in-epoch-2")
    ledger.command(f"disclose {BIDS}zeppelin --version 1 --proof hidden.proof --as bob")
    ledger.proof("hidden.proof", "zeppelin", "first-margin")
    ledger.prove_query(Query("confidential", DEALS.encode(), reader=ledger.key("bob")), "bob/shop")
    ledger.prove_query(Query("reading-keys", ledger.key("bob")), ledger.key("bob").hex())

    # The entries of a removed space stay readable.
    ledger.command("space create _private/bob/old/ --readers carol --writers bob --as bob")
    write("bob", "_private/bob/old/1", "outlives-its-space")
    ledger.command("space remove _private/bob/old/ --vote")
    ledger.reads("get _private/bob/old/1 --as carol", "outlives-its-space")


def rejections(ledger: Recorder) -> None:
    """Breaks each rule in a space of carol. She and alice have reading keys, and dave has none."""
    prefix, of_space = "_private/carol/s/", "space _private/carol/s/ of carol: "
    key = {it: ledger.key(it).hex() for it in ("alice", "carol", "dave", "reader")}

    def grants(epoch: int, *readers: str, generation: int = 0) -> list[Grant]:
        return [Grant(key[it], epoch, generation, bytes(112)) for it in readers]

    def new(where: str = prefix, id: int = 1, mode: int = 0, granted: str = "carol") -> bytes:
        space = ledger.genesis.chain + b"\1" + bytes([id] * 32) + bytes(32)
        readers = format3.readers_and_grants({key["carol"]: "carol"}, grants(1, *granted.split()))
        return b"\x18" + terms(where, "everybody", mode=mode) + b"\0\1" + space + readers

    def readers(
        revision: int,
        given: Iterable[Grant] = (),
        new_epoch: bool = False,
        remove: Iterable[str] = (),
        add: dict[str, str] | None = None,
    ) -> bytes:
        check, added = (
            b"\1" * 32 if new_epoch else None,
            {key[k]: v for k, v in (add or {}).items()},
        )
        removed = [key[it] for it in remove]
        return format3.change_readers(prefix.encode(), revision, given, check, removed, added)

    def invalid(operation: bytes, why: str) -> Case:
        return Case(operation, CONFIDENTIAL, why)

    misplaced = (
        "a space under _private/ must have readers, and a space with readers must lie under "
        "_private/MEMBER/, where MEMBER is the signer's member"
    )
    unnamed = "only a member or one of its named clients can announce a reading key"
    ledger.do("stranger", announce(0), DENIED, unnamed)
    ledger.name_client("carol", "reader")
    ledger.do("reader", announce(0))
    ledger.group(
        "carol",
        invalid(
            announce(0),
            "the signer has already announced a reading key of this or a higher generation",
        ),
        invalid(create(prefix, "carol"), misplaced),
        invalid(new("_private/bob/s/"), misplaced),
        invalid(
            new(prefix.ljust(961, "x")),
            "the prefix of a confidential space can have at most 960 bytes",
        ),
        Case(new(mode=1), BAD_RULES, "a confidential space cannot be append-only or forgettable"),
        invalid(new(granted=""), "the reader carol has no grant for the new epoch"),
        invalid(put(prefix + "1", envelope(1)), OUTSIDE),
        Case(put("_private/carol/_tables/x/1", envelope(1)), DENIED, TABLES),
        Case(new()),
        invalid(new("_private/carol/t/"), "another space has had this id"),
        Case(put(prefix + "1", envelope(1)), DONE, b"\0"),
        invalid(
            put(prefix + "1", envelope(1, names=2)),
            of_space + "the value or the name of its key is not encrypted for this space",
        ),
        Case(
            put(prefix + "1", envelope(2)),
            STALE_EPOCH,
            of_space + "the value is for epoch 2, but the current one is 1",
        ),
        invalid(change(prefix, "alice"), of_space + "every owner must be one of its readers"),
        invalid(
            format3.change_readers(b"_tables/carol/", 0, []),
            "space _tables/carol/ of carol: it is not confidential",
        ),
        invalid(
            readers(1), "the readers have changed in the meantime: look at them, and then try again"
        ),
        invalid(readers(0, remove=["alice"]), f"the key {key['alice']} is not a reader"),
        invalid(readers(0, remove=["carol"]), "removing a reader must start a new epoch"),
        invalid(
            readers(0, new_epoch=True, remove=["carol"]),
            "the signer must be a reader of the space, and must remain one",
        ),
        invalid(
            readers(0, add={"alice": "bob"}), f"the key {key['alice']} does not have the name bob"
        ),
        invalid(readers(0, add={"dave": "dave"}), "dave has not announced a reading key"),
        invalid(
            readers(0, grants(1, "carol", generation=1)),
            "a grant is not for the current reading key of carol",
        ),
        invalid(readers(0, grants(7, "carol")), "the signer has no grant for epoch 7 to pass on"),
        Case(readers(0, grants(1, "reader"), add={"reader": "carol/reader"})),
    )
    ledger.do(
        "alice",
        delete(prefix + "1"),
        CONFIDENTIAL,
        of_space + "the signer is not one of its readers",
    )

    # The name of a reader moves to another key.
    ledger.do("carol", b"\0\x14" + part("reader"), DONE, EFFECTIVE)
    ledger.name_client("carol", "reader", "successor")
    key["successor"] = ledger.key("successor").hex()
    ledger.do("successor", announce(0))
    lost = "the key of carol/reader has lost its name: an owner must remove that reader"
    ledger.group(
        "carol",
        Case(put(prefix + "1", envelope(1)), STALE_EPOCH, of_space + lost),
        invalid(
            readers(1, add={"successor": "carol/reader"}),
            f"carol/reader is a reader with the key {key['reader']}: remove that reader first",
        ),
        Case(readers(1, grants(2, "carol"), True, ["reader"], {"alice": "alice"})),
        Case(delete(prefix + "1")),
        Case(change(prefix, "alice,carol")),
    )
    # Joint owners agree on the change, although their grants differ.
    add = {"successor": "carol/reader"}
    ledger.do("alice", readers(2, add=add), DONE, "waiting for carol")
    ledger.do("carol", readers(2, grants(2, "successor"), add=add))
