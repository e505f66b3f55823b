"""Verifies proofs of transactions, values and query results offline.

Verification starts at the genesis document, follows the view chain to the committee that signed the
block header, and then checks a Merkle path to a root in that header. (A view is the term of one
committee, which other systems call an epoch.) Only data that the certificate binds is returned.
The formats are specified in docs/reference/formats.md, and records.py replays queries.
"""

import hashlib
import os
import re
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import datetime
from functools import lru_cache
from typing import Any, Generic, NamedTuple, Self, TypeVar

from .answers import Provenance, answer
from .attachment import Attachment, detach, listed_in, verify, written_by
from .crypto import digest, is_signed
from .disclosure import ENVELOPE_SALT, ConfidentialError, Disclosure
from .encoding import Reader, Text, fixed, parse_json, part, statement, time_of, u
from .errors import ProofError, need
from .finality import is_guaranteed
from .pages_file import AnswerPage, WholeAnswer, join_pages
from .proof_file import DISCLOSURE, HEX, PAGES, TRANSACTION, disclosure_file, pick, read_proof
from .records import NAMES, Next, Query, Reads, stand_in
from .results import Result as Result
from .tree import NestedNodes, Tree, WholePages

Json = dict[str, Any]
BlockRef = tuple[int, bytes]
"""A reference to a block: its height and the digest of its header."""
T_co = TypeVar("T_co", covariant=True)

MAP_PATH, WHOLE_PAGES, NESTED_NODES, SINGLE_VALUE = 1, 2, 3, 4
"""The versions of a state proof, which is the first byte of its field `map`."""

MALFORMED = (ArithmeticError, AttributeError, LookupError, RecursionError, TypeError, ValueError)
"""The exceptions that reading JSON of an unexpected shape can raise."""


@contextmanager
def malformed_is_invalid() -> Iterator[None]:
    """Raises `ProofError` in place of the exceptions in `MALFORMED`."""
    try:
        yield
    except MALFORMED as error:
        raise ProofError(f"the proof is malformed: {error!r}") from error


@dataclass(frozen=True)
class Value:
    """The value of a key in a certified state. `value` is None if the key was absent."""

    key: bytes
    value: bytes | None
    height: int
    time: datetime
    proof: Json = field(repr=False)


@dataclass(frozen=True)
class Page(Generic[T_co]):
    """One page of a query's results in a certified state."""

    query: Query
    items: tuple[T_co, ...]
    next: Next
    """The start of the next page, or None on the last page."""
    height: int
    time: datetime
    event: int
    """The sequence of the first event after this state."""
    proof: Json = field(repr=False)
    next_version: int | None = field(default=None, repr=False, kw_only=True)
    """For `histories`, the `version` of the next page's query."""
    has_neighbours: bool = field(default=False, repr=False, compare=False, kw_only=True)
    """Whether `proof` also shows values that were not asked for, as it does before format 7."""


@dataclass(frozen=True)
class Pages:
    """The whole answers to the queries of a file with several pages, all from one state."""

    answers: tuple[WholeAnswer, ...]
    height: int
    time: datetime


@dataclass(frozen=True)
class Disclosed:
    """One version of a confidential value that a reader has revealed."""

    key: bytes
    value: bytes
    provenance: Provenance
    """Who wrote it and when. Its `entry` has the stored key and the envelope."""
    height: int
    time: datetime
    """The height and time of the certified state, in which the version was retained."""
    file: str = field(repr=False)
    """The content of the disclosure file."""

    @property
    def is_name_claimed(self) -> bool:
        """Whether the name in `key` is hidden from the ledger, and so only the signer's claim."""
        return self.key != self.provenance.entry.key


class Header(NamedTuple):
    chain: bytes
    height: int
    view: int
    previous: bytes
    body: bytes
    receipts: tuple[int, bytes]
    state: bytes | None
    time_us: int
    reconfiguration: BlockRef
    digest: bytes


class View(NamedTuple):
    """A committee: its consensus keys and member ids by seat, and the block that installed it."""

    keys: list[bytes | None]
    members: list[bytes]
    opened: BlockRef
    step: str
    member_count: int
    """The number of all members, with or without a seat."""


class Genesis:
    """A ledger's genesis document, which is the root of trust. It caches verified views."""

    def __init__(self, document: Json) -> None:
        self.document = document
        try:
            self.chain = chain_of(document)
            self.parameters: Json = PARAMETERS | document.get("parameters", {})
            # A format above 4 is written as version 4, and named in front of the engine.
            later = re.match("format-([0-9]+)/", self.parameters["committee_engine"])
            self.format: int = int(later[1]) if later else document["version"]
            """The format with which the ledger was founded."""
            founders = document["founders"]
            keys = [
                fixed(it["consensus"]["key"]) if it.get("consensus") else None for it in founders
            ]
            members = [digest("member", fixed(it["identity"])) for it in founders]
            body, receipts = digest("body", b"\1\0" + self.chain), hashlib.sha256().digest()
            header = b"\1" + self.chain + bytes(48) + body + bytes(8) + receipts + bytes(33)
            header += u(64, document["founded_us"]) + bytes(80)
        except MALFORMED as error:
            raise ProofError(f"the genesis document is malformed: {error!r}") from error
        self._views = [View(keys, members, (0, digest("header", header)), "", len(founders))]
        self._lock = threading.Lock()

    @classmethod
    def load(cls, path: str | os.PathLike[str]) -> Self:
        """Reads a `genesis.json` file."""
        with open(path, "rb") as file:
            return cls(parse_json(file.read()))

    def check(self, proof: Json | Text) -> Result | Value | Page[Any]:
        """Verifies a proof and returns what it proves. Raises `ProofError` if it is invalid.

        `proof` is the content of a proof file, or its parsed JSON. A file must be formatted exactly
        as the ledger writes it. Check that the result is about the key or query that you expect.
        """
        with malformed_is_invalid():
            rest, attached = detach(proof)
            proof = read_proof(rest)
            need(proof["proof"] != DISCLOSURE, "this is a disclosure: use check_disclosure")
            need(proof["proof"] != PAGES, "this proof has several pages: use check_pages")
            shown = self._shown(proof, self.certified(proof))
            if attached is not None:
                self._attachment(attached, shown)
        if self.format >= 4 and self.parameters["application"] == "records":
            need(
                not (isinstance(shown, Value) and may_be_closed(shown)),
                "the proof does not show that the key is absent, because the key may be closed",
            )
        # This is how a client proves that a key is absent.
        is_get = isinstance(shown, Page) and shown.query == Query("record", shown.query.key)
        if isinstance(shown, Page) and is_get and not shown.items and self.format >= 4:
            return value_in(shown)
        return shown

    def check_attachment(self, proof: Json | Text) -> Attachment | None:
        """Verifies a proof or a disclosure, and returns the content that it carries, if any."""
        with malformed_is_invalid():
            rest, attached = detach(proof)
            fields = read_proof(rest)
            is_disclosure = fields["proof"] == DISCLOSURE
            shown = self.check_disclosure(fields) if is_disclosure else self.check(fields)
            return None if attached is None else self._attachment(attached, shown)

    def _attachment(self, data: bytes, shown: Result | Value | Page[Any] | Disclosed) -> Attachment:
        if isinstance(shown, Result):
            return verify(data, written_by(shown, self.parameters["application"]))
        if isinstance(shown, Page):
            return verify(data, listed_in(shown.items))
        return verify(data, [(shown.key, shown.value)])

    def _shown(self, proof: Json, header: Header) -> Result | Value | Page[Any]:
        """Returns what a proof shows, given its certified header."""
        engine, members = self.parameters["group_engine"], self._views[header.view].member_count
        need(
            "chance" not in proof or is_guaranteed(proof["chance"], engine, members),
            "the stated error probability is not the one that the ledger's engine guarantees",
        )
        if proof["proof"] == TRANSACTION:
            return check_transaction(proof, header)
        return check_state(proof, header, self.parameters["application"])

    def check_disclosure(self, proof: Json | Text) -> Disclosed:
        """Like `check`, but for a file from `Client.disclose` or `consortium disclose`."""
        try:
            rest, attached = detach(proof)
            fields = read_proof(rest)
            need(fields["proof"] == DISCLOSURE, "the proof is not a disclosure")
            page = self.check(fields["state"])
            found = page.items[0] if isinstance(page, Page) and page.items else None
            if not (isinstance(page, Page) and isinstance(found, Provenance) and found.entry.value):
                raise ProofError("the disclosure's proof shows no value")
            secret = None if fields["name_secret"] is None else fixed(fields["name_secret"])
            name, value = bytes.fromhex(fields["name"]), bytes.fromhex(fields["value"])
            content, entry = Disclosure(fixed(fields["opening"]), secret, name, value), found.entry
            envelope = bytes.fromhex(fields["envelope"]) if "envelope" in fields else None
            is_held = (
                envelope is None or stand_in(entry.key, ENVELOPE_SALT, envelope) == entry.value
            )
            need(is_held, "the envelope is not the one that the ledger refers to")
            sealed = entry.value if envelope is None else envelope
            key = content.verify(entry.key, fixed(entry.client or ""), sealed or b"")
            if attached is not None:
                verify(attached, [(key, value)])
        except ConfidentialError as error:
            raise ProofError(str(error)) from None
        except MALFORMED as error:
            raise ProofError(f"the proof is malformed: {error!r}") from error
        file = disclosure_file(page.proof, content, envelope)
        return Disclosed(key, value, found, page.height, page.time, file)

    def check_pages(self, proof: Json | Text) -> Pages:
        """Like `check`, but for a file from `history --prefix`, or another with several pages."""
        with malformed_is_invalid():
            fields = read_proof(proof)
            need(fields["proof"] == PAGES, "the proof is not a file with several pages")
            state = fields["state"]
            header = self.certified(state)
            first = self._shown(state, header)
            if not isinstance(first, Page):
                raise ProofError("the proof is not about a query")

            pages = [first]
            for digits in fields["pages"]:
                pages.append(check_page(state | {"map": digits}, header, bytes.fromhex(digits)))
            answers = join_pages(
                AnswerPage(page.query, page.items, page.next, page.next_version) for page in pages
            )
        return Pages(answers, first.height, first.time)

    def walk(self, steps: list[str]) -> None:
        """Verifies a view chain that starts at the founders, and remembers its views."""
        with self._lock:
            views = self._views
            for number, step in enumerate(steps, 1):
                if number == len(views):
                    views.append(follow(self.chain, number, views[-1], step))
                elif step != views[number].step:
                    # Two members may have certificates with different signers for the same block.
                    other = follow(self.chain, number, views[number - 1], step)
                    need(other.opened == views[number].opened, "the view chain has forked")

    def certified(self, proof: Json) -> Header:
        """Returns the `header` of a proof after verifying its `certificate` and `views`."""
        header, steps = header_of(proof["header"]), proof.get("views", [])
        need(header.chain == self.chain, "the proof is from another ledger")
        need(len(steps) == header.view, "the view chain leads to another view than the block's")
        self.walk(steps)
        return self._certified_without_steps(proof)

    def _certified_without_steps(self, proof: Json) -> Header:
        """Like `certified`, for a proof whose view is known."""
        header = header_of(proof["header"])
        need(header.chain == self.chain, "the proof is from another ledger")
        view, *later = self._views[header.view : header.view + 2]
        need(header.height > view.opened[0], "the block is from before the start of its view")
        need(
            not later or header.height <= later[0].opened[0],
            "the block is from after the end of its view",
        )
        certificate = proof["certificate"]
        ballot = {"kind": "persist", "view": header.view, "regency": 0, "height": header.height}
        ballot["digest"] = header.digest.hex()
        need(certificate["ballot"] == ballot, "the certificate is not for this block")
        signatures = [fixed(text, 64) for text in certificate["signatures"]]
        check_votes(header, view, bytes.fromhex(certificate["signers"]), signatures)
        return header


# The defaults for omitted fields. They are part of the chain id, so they can never change.
PARAMETERS: Json = {
    "application": "kv",
    "committee_engine": "mod-smart",
    "group_engine": "certified",
    "transaction_bytes_max": 131072,
    "batch_bytes_max": 1 << 20,
    "seal_every": 8,
    "window": 8,
    "ahead_max": 32,
    "expiry_blocks_max": 100000,
    "remembered_max": 2000000,
    "clients": "open",
}
VIEWS: Json = {"rotation_blocks": 0, "assemble_blocks": 64, "everyone_below": 100}
RISK = {"byzantine_ppm": 50000, "crashed_ppm": 50000, "one_in": 10**9}
CHECKPOINTS = {"every_blocks": 100000, "every_bytes": 1 << 30, "segment_bytes": 65536}


def chain_of(genesis: Json) -> bytes:
    """Returns the chain id, which is the digest of the document's fields including defaults."""
    need(genesis["version"] in (1, 2, 3, 4), "the genesis document has an unknown version")
    p = PARAMETERS | genesis.get("parameters", {})
    views, due = VIEWS | p.get("views", {}), CHECKPOINTS | p.get("checkpoints", {})
    risk = RISK | views.get("risk", {})
    out = [u(8, genesis["version"]), part(genesis["name"]), u(64, genesis["founded_us"])]
    out += [part(p[name]) for name in ("application", "committee_engine", "group_engine")]
    sizes = ("transaction_bytes_max", "batch_bytes_max", "seal_every", "window", "ahead_max")
    out += [u(32, p[name]) for name in (*sizes, "expiry_blocks_max", "remembered_max")]
    out += [u(32, views["rotation_blocks"], views["assemble_blocks"])]
    out += [u(32, risk["byzantine_ppm"], risk["crashed_ppm"]), u(64, risk["one_in"])]
    if p["clients"] == "open":
        out += [b"\0"]
    elif p["clients"] == "members":
        out += [b"\1", u(32, 1), b"every client that a member names"]
    else:
        out += [b"\1", u(32, len(p["clients"]["listed"])), *map(fixed, p["clients"]["listed"])]
    out += [u(32, len(genesis["founders"]))]
    for founder in genesis["founders"]:
        proof = founder.get("consensus")
        out += [part(founder["name"]), fixed(founder["identity"])]
        out += [part(founder.get("address", "")), u(8, bool(proof))]
        if proof:
            out += [fixed(proof["key"])]
            out += [part(fixed(proof[name], 64)) for name in ("possession", "certified")]
    if old := genesis.get("successor_of"):
        out += [b"\1", fixed(old["chain"]), u(64, old["height"])]
        out += [fixed(old["digest"]), fixed(old["state_digest"])]
    if views["everyone_below"] != VIEWS["everyone_below"]:
        out += [b"\2", u(32, views["everyone_below"])]
    if due != CHECKPOINTS:
        out += [b"\3", u(32, due["every_blocks"]), u(64, due["every_bytes"])]
        out += [u(32, due["segment_bytes"])]
    return digest("chain", statement("genesis", bytes(32), *out))


def header_of(given: Json) -> Header:
    """Parses a block header from the JSON of a proof."""
    out = u(8, given["version"]) + fixed(given["chain"]) + u(64, given["height"], given["view"])
    out += fixed(given["previous"]) + fixed(given["body"])
    out += u(64, given["receipts"]["size"]) + fixed(given["receipts"]["root"])
    out += b"\0" if given["state"] is None else b"\1" + fixed(given["state"])
    out += u(64, given["timestamp_us"])
    for block_ref in (given["checkpoint"], given["reconfiguration"]):
        out += u(64, block_ref["height"]) + fixed(block_ref["digest"])
    return header_in(out)


# A write's result and the reads that follow it mostly have the same header.
@lru_cache(maxsize=16)
def header_in(encoded: bytes) -> Header:
    return read_header(Reader(encoded))


def read_header(r: Reader) -> Header:
    need(r.u(8) == 1, "the block header has an unknown format")
    chain, height, view, previous, body = r.take(32), r.u(64), r.u(64), r.take(32), r.take(32)
    size, root, state = r.u(64), r.take(32), r.take(32) if r.flag() else None
    time_us, checkpoint, opened = r.u(64), r.take(40), (r.u(64), r.take(32))
    out = b"\1" + chain + u(64, height, view) + previous + body + u(64, size) + root
    out += (b"\1" + state if state else bytes(33)) + u(64, time_us) + checkpoint
    name = digest("header", out + u(64, opened[0]) + opened[1])
    return Header(chain, height, view, previous, body, (size, root), state, time_us, opened, name)


def faults(count: int) -> int:
    """Returns f, the number of faulty members that a committee of `count` tolerates."""
    return (count - 1) // 3


def value_in(page: Page[Any]) -> Value:
    """Returns the value that the result of a `record` query shows."""
    value = page.items[0].value if page.items else None
    return Value(page.query.key, value, page.height, page.time, page.proof)


def may_be_closed(shown: Value) -> bool:
    """Returns whether this is an absence from the map, which also lacks the closed keys."""
    return shown.value is None and int(shown.proof["map"][:2], 16) == MAP_PATH


def check_votes(header: Header, view: View, bits: bytes, signatures: list[bytes]) -> None:
    """Checks that a quorum of `view` signed a PERSIST vote for `header`."""
    need(not bits.endswith(b"\0"), "the signer bitmap has trailing zero bytes")
    count = len(view.keys)
    signers = int.from_bytes(bits, "little")
    seats = [seat for seat in range(count) if signers >> seat & 1]
    need(
        signers >> count == 0 and len(seats) == len(signatures),
        "signers and signatures do not match",
    )
    need(2 * len(seats) >= count + faults(count) + 1, "the certificate has too few signatures")
    said = statement("persist", header.chain, u(64, header.view, 0, header.height), header.digest)
    for seat, signature in zip(seats, signatures, strict=True):
        key = view.keys[seat]
        need(key and is_signed(key, signature, said), f"the signature of seat {seat} is invalid")


def follow(chain: bytes, number: int, ending: View, step: str) -> View:
    """Verifies one step of the view chain, and returns the view that succeeds `ending`."""
    # The client puts its steps into proof files, which allow only one spelling.
    r = Reader(bytes.fromhex(pick("step", step, HEX)))
    header = read_header(r)
    makes, height, assemble, count = r.u(64), r.u(64), r.take(32), r.u(64)
    body = [b"\1\3", u(64, makes, height), assemble, u(64, count)]
    listed: dict[bytes, tuple[bytes, bytes]] = {}
    for _ in range(count):
        identity, name, address = r.take(32), r.part(64), r.part(64)
        weight, admitted = r.u(32), r.take(160)
        listed[digest("member", identity)] = identity, admitted[:32]
        body += [identity, part(name, 64), part(address, 64), u(64, weight), admitted]
    seats = [(r.take(32), r.take(160) if r.flag() else b"") for _ in range(r.u(64))]
    body += [u(64, len(seats)), *(member + u(8, bool(fresh)) + fresh for member, fresh in seats)]
    body += [b"\1" + part(r.part(64), 64) if r.flag() else bytes(9)]
    ballot = u(32, 3) + u(64, header.view, 0, header.height) + header.digest
    need(r.take(len(ballot)) == ballot, "the certificate of a view change is not for its block")
    bits, signatures = r.part(64), [r.take(64) for _ in range(r.u(64))]
    r.end()

    need(header.chain == chain, "a view change is from another ledger")
    need((header.view, makes) == (number - 1, number), "a view is left out of the view chain")
    need(header.reconfiguration == ending.opened, "a view change does not follow the previous view")
    need(header.height > ending.opened[0], "a view change is older than the previous one")
    need(header.body == digest("body", b"".join(body)), "a view change does not match its header")
    check_votes(header, ending, bits, signatures)
    members, old = [member for member, _ in seats], [member for member, new in seats if not new]
    need(len(listed) == count and len(set(members)) == len(seats), "a view lists a member twice")
    need(seats and all(member in listed for member in members), "a seat belongs to no member")
    need(len(old) <= faults(len(seats)), "a view has too few fresh keys")
    carried = sum(member in ending.members for member in old)
    need(carried <= faults(len(ending.members)), "a view has too many old keys")
    for member, fresh in seats:
        if fresh:
            identity, key = listed[member][0], fresh[:32]
            about = chain, u(64, number), assemble, identity, key
            need(
                is_signed(key, fresh[32:96], statement("possess", *about)),
                "a consensus key lacks its proof of possession",
            )
            need(
                is_signed(identity, fresh[96:], statement("certify", *about)),
                "a consensus key is not signed by its member",
            )
    keys: list[bytes | None] = [fresh[:32] or listed[member][1] for member, fresh in seats]
    return View(keys, members, (header.height, header.digest), step, count)


def check_transaction(proof: Json, header: Header) -> Result:
    """Checks that the receipt is in the header's log, and matches the operation and its result."""
    receipt = fixed(proof["receipt"], 125)
    r = Reader(receipt)
    need(r.u(8) == 1, "the receipt has an unknown format")
    place, height, client, sequence = r.u(64), r.u(64), r.take(32), r.u(64)
    group, index, outcome = r.take(32), r.u(32), r.take(32)
    # Verify the inclusion proof as in RFC 9162, section 2.1.3.2.
    node, at, last = hashlib.sha256(b"\0" + receipt).digest(), place, header.receipts[0] - 1
    need(place <= last and height <= header.height, "the receipt is from a later block")
    for sibling in map(fixed, proof["path"]):
        need(last > 0, "the Merkle path is too long")
        if at & 1 or at == last:
            node = hashlib.sha256(b"\1" + sibling + node).digest()
            while not at & 1 and at:
                at, last = at >> 1, last >> 1
        else:
            node = hashlib.sha256(b"\1" + node + sibling).digest()
        at, last = at >> 1, last >> 1
    need(last == 0 and node == header.receipts[1], "the receipt is not in the certified log")
    sent, signature = bytes.fromhex(proof["group"]["bytes"]), fixed(proof["group"]["signature"], 64)
    need(fixed(proof["group"]["client"]) == client, "the transaction is from another client")
    need(digest("group", sent) == group, "the signed transactions do not match the receipt")
    said = statement("group", header.chain, client, signed_hash(sent))
    need(is_signed(client, signature, said), "the client's signature is invalid")
    transactions = read_group(sent)
    named, _, operation = transactions[index]
    need(named == sequence, "the receipt is for another transaction")
    code, value = proof["outcome"]["code"], bytes.fromhex(proof["outcome"]["bytes"])
    need(digest("outcome", u(16, code) + value) == outcome, "the result does not match the receipt")
    by = time_of(header.time_us)
    fields = client.hex(), sequence, operation, height, place, code, value, by, proof
    return Result(*fields, neighbours=len(transactions) - 1)


def signed_hash(group: bytes) -> bytes:
    """Returns the end of the statement that a client signs for the bytes of `group`.

    That is their digest, unless they end with a salt and a path because the signature is shared.
    """
    r = Reader(group)
    count = r.u(64)
    for _ in range(count):
        r.take(16)
        r.part(64)
    if not r.left:
        return digest("group", group)

    r.take(16)
    node = hashlib.sha256(b"\0" + group[: len(group) - r.left]).digest()
    position = r.u(8)
    depth, excess = divmod(r.left, 32)
    is_valid = count == 1 and 1 <= depth <= 8 and not excess and position < 2**depth
    need(is_valid, "the path of the shared signature is malformed")

    for level in range(depth):
        sibling = r.take(32)
        pair = sibling + node if position >> level & 1 else node + sibling
        node = hashlib.sha256(b"\1" + pair).digest()
    return node + b"\1"


def read_group(data: bytes) -> list[tuple[int, int, bytes]]:
    """Returns the sequence, expiry and operation of each transaction in a group."""
    r = Reader(data)
    return [(r.u(64), r.u(64), r.part(64)) for _ in range(r.u(64))]


def check_state(proof: Json, header: Header, application: str) -> Value | Page[Any]:
    """Verifies the proof of one value, or that of a query if its key is empty."""
    key, path = bytes.fromhex(proof["key"]), bytes.fromhex(proof["map"])
    if not key and application != "kv":
        return check_page(proof, header, path)
    if path[0] == SINGLE_VALUE:
        page = check_page(proof, header, u(8, NESTED_NODES) + path[1:])
        need(page.query == Query("record", key), "the proof is for another key")
        return value_in(page)
    value = check_path(key, path, header.state)
    return Value(key, value, header.height, time_of(header.time_us), proof)


def check_path(key: bytes, way: bytes, root: bytes | None) -> bytes | None:
    """Verifies the Merkle path `way` to `root`. Returns the value of `key`, or None if absent."""
    r, path = Reader(way), digest("map", b"\4" + key)
    need(r.u(8) == MAP_PATH, "the Merkle path has an unknown format")
    kind, value = r.u(8), None
    if kind == 1:
        value = r.part()
        node = digest("map", b"\1" + path + digest("map", b"\3" + value))
    else:
        need(kind in (0, 2) and r.take(32) == path, "the Merkle path is for another key")
        other = r.take(64) if kind else b""
        need(other[:32] != path, "the proof claims that an existing key is absent")
        node = digest("map", b"\1" + other if kind else b"\0")
    steps = [(r.u(8), r.take(32)) for _ in range(r.u(16))] if kind else []
    r.end()
    bits = [bit for bit, _ in steps]
    need(bits == sorted(set(bits)), "the steps of the Merkle path are out of order")
    for bit, sibling in reversed(steps):
        is_high = path[bit // 8] >> 7 - bit % 8 & 1
        node = digest("map", b"\2" + u(8, bit) + (sibling + node if is_high else node + sibling))
    need(node == root, "the Merkle path does not lead to the certified state")
    return value


def check_tree(version: int, way: bytes, r: Reader, state: bytes | None) -> Tree:
    """Reads the rest of a proof. `way` is the map's path to the tree, if the state has a map."""
    if version == WHOLE_PAGES:
        return WholePages(check_path(b"", way, state) or b"", r)

    tree = NestedNodes(r)
    if way:
        is_certified = check_path(b"", way, state) == tree.root
    else:
        is_certified = digest("map", b"state\0" + tree.root) == state
    need(is_certified, "the tree of the proof is not that of the certified state")
    return tree


def check_page(proof: Json, header: Header, data: bytes) -> Page[Any]:
    """Verifies a proof of a query, and returns its results in the header's state."""
    r = Reader(data)
    version, named, asked, way = r.u(8), r.take(32), r.part(), r.part()
    is_known = version in (WHOLE_PAGES, NESTED_NODES)
    need(is_known and named == digest("map", b"\7" + asked), "the page has an unknown format")
    need(not (way and proof["key"]), "a state with a map must prove a single value with it")
    query, tree = Query.from_bytes(asked), check_tree(version, way, r, header.state)
    need((query.height() or 0) <= header.height, "the state is older than the requested height")
    reads = Reads(tree, query)
    if query.name in (*NAMES, "histories"):
        start = reads.answer()
    else:
        start = answer(reads, proof, time_of(header.time_us))
    has_neighbours = any(row.is_neighbour() for row in tree.end())
    state = header.height, time_of(header.time_us), header.receipts[0]
    return Page(
        query,
        tuple(reads.items),
        start,
        *state,
        proof,
        next_version=reads.next_version,
        has_neighbours=has_neighbours,
    )
