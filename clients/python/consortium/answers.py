"""Replays the queries about business rules, confidential spaces and agreements on a proof's pages.

As in records.py, a proof contains no result, and is rejected for a page or value that is not used.
The order of the reads is therefore part of the format (docs/reference/records-queries.md).
"""

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import Any

from . import terms
from .encoding import Reader, fixed, time_of
from .errors import need
from .records import (
    Entry,
    Next,
    Reads,
    Space,
    earlier,
    microseconds,
    read_head,
    read_space,
    read_version,
    signers_in,
)
from .terms import Grant, Transaction
from .tree import Missing, Row, Tree
from .updates import Update, is_placeholder, read_update, title_of

STATES = ("open", "executed", "rejected", "expired")
PHASES = ("sealing", "copying", "dropping", "closed")
ALL_VERSIONS = 2**64 - 1


@dataclass(frozen=True)
class Stamp:
    """Who signed an operation, and when it executed."""

    height: int
    time: datetime
    client: str
    """The public key that signed it, in hex."""
    signer: str | None
    """The name of that key at the time."""


@dataclass(frozen=True)
class RuleSet:
    """The rules that a space had from one block on."""

    prefix: bytes
    number: int
    """Counts the rule sets of the prefix, from 1."""
    stamp: Stamp
    joint_owners: str | None
    """The owners who can weaken the rules together, or None if only a vote can."""
    rules: dict[str, str]
    """The expressions by their messages, in the order in which they are checked."""


@dataclass(frozen=True)
class FoundRules:
    """The rule set that was in force, if there was one."""

    rule_set: RuleSet | None
    are_rules_dropped: bool
    """Whether `rule_set` is None because it is no longer retained."""
    proof: dict[str, Any] = field(repr=False, compare=False)


@dataclass(frozen=True)
class Provenance(FoundRules):
    """One version of a key, with its signers and the rules that it had to meet."""

    entry: Entry
    space: Space | None
    """The space that contains the key now."""

    @property
    def signers(self) -> tuple[str, ...]:
        """The names of the signers. For an agreement, the first is its proposer."""
        return signers_in(self.entry.signer)


@dataclass(frozen=True)
class Agreement:
    """A proposed transaction and the parties' answers."""

    id: str
    state: str
    """`open`, `executed`, `rejected` or `expired`."""
    proposer: Stamp
    deadline: datetime
    closed_by: Stamp | None
    """Who rejected it, or whose acceptance executed it."""
    parties: dict[str, Stamp | None]
    """Each party's acceptance, or None if it is missing."""
    transaction: Transaction
    operation: bytes = field(repr=False)
    """The transaction as the ledger stores it."""
    proof: dict[str, Any] = field(repr=False, compare=False)
    update: Update | None = field(default=None, kw_only=True)
    """The update that executes instead of `transaction`, which is then only a placeholder.

    Only the query `agreement-terms` reads it. If it is there, `operation` is the update as the
    ledger stores it.
    """

    @property
    def title(self) -> str | None:
        """The proposer's title, which need not be true and can contain control characters."""
        return title_of(self.transaction)

    @property
    def lacks_update(self) -> bool:
        """Whether `transaction` has the form of a placeholder, but no update was read."""
        return self.update is None and is_placeholder(self.transaction)


@dataclass(frozen=True)
class SpaceReader:
    """A reader of a confidential space."""

    name: str
    key: str
    first_epoch: int
    """The lowest epoch that it was granted, or 0 if it has no grant yet."""


@dataclass(frozen=True)
class StoredGrant:
    grant: Grant
    check: bytes
    granter: str


@dataclass(frozen=True)
class ConfidentialSpace:
    """The readers and the current epoch of a confidential space."""

    prefix: bytes
    origin: bytes
    """The chain id of the ledger on which it was created."""
    hides_names: bool
    id: bytes
    created: datetime
    is_removed: bool
    revision: int
    """Rises with each change of the readers."""
    epoch: int
    check: bytes
    readers: tuple[SpaceReader, ...]
    is_inherited: bool = False
    """Whether it is older than this ledger, which took it over from a predecessor."""
    grants: tuple[StoredGrant, ...] = field(default=(), repr=False)
    """One page of the grants of the reader that the query names."""


@dataclass(frozen=True)
class AnnouncedKey:
    """The reading key that the holder of the signing key `stamp.client` has announced."""

    stamp: Stamp
    key: bytes

    @property
    def generation(self) -> int:
        return int.from_bytes(self.key[1:5], "little")


@dataclass(frozen=True)
class StoredSignature:
    """The signature of a reading key or of a list of readers. Members have not verified it."""

    subject: bytes
    """The holder's signing key, or the space's id."""
    signer: str
    signature: bytes


@dataclass(frozen=True)
class Closing:
    """A prefix that can no longer be written, and whose entries move to archives."""

    prefix: bytes
    closed_by: Stamp
    phase: str
    """`sealing`, `copying`, `dropping` or `closed`. Members have all entries in the first two."""
    copies: dict[str, str | None]
    """The members that have agreed, each with the location of its copy if it has one."""
    forgettable: bool = field(default=False, compare=False, kw_only=True)
    """Whether the values can still be erased."""

    @property
    def end(self) -> bytes | None:
        """The first key after all those under the prefix, if there is one."""
        stem = self.prefix.rstrip(b"\xff")
        return stem[:-1] + bytes([stem[-1] + 1]) if stem else None


@dataclass(frozen=True)
class ClosingRequest:
    """A request to close a prefix, which waits for consents."""

    prefix: bytes
    requested_by: Stamp
    expires: datetime
    agreed: tuple[str, ...]
    """The companies that have consented."""
    awaited: tuple[str, ...]
    """The companies whose consent is missing."""
    contents: str | None
    """The digest of the records in hex, once the members have examined them all."""


@dataclass(frozen=True)
class Erasure:
    """The erasure of a key's values after a closing had frozen it."""

    key: bytes
    version: int | None
    """The last erased version, or None for all. In that case, the key may never have existed."""
    erased_by: Stamp


def answer(reads: Reads, proof: dict[str, Any], now: datetime) -> Next:
    """Fills `reads.items`, and returns the start of the next page."""
    tree, query, items = reads.tree, reads.query, reads.items

    def listed(key: bytes, _: Row) -> Agreement:
        id = fixed(key[-64:].decode())
        return read_agreement(id, tree.get(b"a" + id) or b"", proof, now)

    if query.name == "agreements":
        return reads.each_row(b"w", listed, query.key + b"/")
    if query.name == "closings":
        return reads.overlapping(b"z", read_closing)
    if query.name == "closing-requests":
        return reads.overlapping(b"b", read_closing_request)
    if query.name == "erasures":
        return reads.each_row(b"q", read_erasure)
    if query.name == "confidential":
        return confidential(reads)
    if query.name == "agreement":
        if body := tree.get(b"a" + query.key):
            items.append(read_agreement(query.key, body, proof, now))
    elif query.name == "agreement-terms":
        if body := tree.get(b"a" + query.key):
            items.append(with_update(tree, read_agreement(query.key, body, proof, now)))
    elif query.name == "reading-keys":
        bodies = (tree.get(b"k" + key) for key in query.signing_keys())
        items.extend(read_announced_key(body) for body in bodies if body)
    elif query.name == "signatures":
        rows = (
            (it, tree.get(kind + it)) for it in query.signing_keys() for kind in (b"l\0", b"l\1")
        )
        items.extend(read_signature(subject, body) for subject, body in rows if body)
    elif query.name == "rules":

        def is_early(stamp: Stamp) -> bool:
            return reads.includes(query.at, stamp.height, microseconds(stamp.time))

        items.append(FoundRules(*find_rules(tree, query.key, is_early), proof))
    elif found := provenance(tree, query.key, query.start, proof):
        items.append(found)
    return None


def with_update(tree: Tree, agreement: Agreement) -> Agreement:
    """Adds the update. Anybody can propose a placeholder, so only the update's row is proof."""
    body = tree.get(b"tu" + fixed(agreement.id)) if agreement.lacks_update else None
    if body is None:
        return agreement

    r = Reader(body)
    stored = r.part()
    r.end()
    return replace(agreement, update=read_update(stored), operation=stored)


def find_rules(
    tree: Tree, prefix: bytes, is_early: Callable[[Stamp], bool]
) -> tuple[RuleSet | None, bool]:
    """Returns the newest rule set for which `is_early` is true, and whether it was dropped."""
    start = b"r" + len(prefix).to_bytes(2, "big") + prefix
    row = next(tree.scan(start), None)
    if row is None or not row.key.startswith(start):
        return None, False
    newest = read_rules(prefix, ~int.from_bytes(row.key[len(start) :], "big") % 2**32, row.body())
    if is_early(newest.stamp):
        return newest, False
    # The first set that is too new is within `low` to `high`. A dropped set counts as early.
    low, high, found, is_dropped = 1, newest.number, None, False
    while low < high:
        middle = (low + high) // 2
        stored = tree.get(start + (~middle % 2**32).to_bytes(4, "big"))
        rules = read_rules(prefix, middle, stored) if stored else None
        if rules and not is_early(rules.stamp):
            high = middle
        else:
            low, found, is_dropped = middle + 1, rules, rules is None
    return found, is_dropped


def provenance(tree: Tree, key: bytes, wanted: Next, proof: dict[str, Any]) -> Provenance | None:
    if not (row := tree.row(b"e" + key)):
        return None
    oldest, forgotten, version = read_head(key, row)
    number = wanted if isinstance(wanted, int) else version.number
    if not 1 <= number <= version.number:
        return None
    if number < oldest:
        return Provenance(None, False, proof, Entry(key, "not_kept"), None)
    if number < version.number:
        version = read_version(key, tree.row(earlier(key, number)), forgotten)
    for prefix in (key[:length] for length in range(1, len(key) + 1)):
        if space := tree.get(b"s" + prefix):
            rules = find_rules(tree, prefix, lambda it: microseconds(it.time) < version.time_us)
            return Provenance(*rules, proof, version.whole(), read_space(prefix, space))
    return Provenance(None, False, proof, version.whole(), None)


def confidential(reads: Reads) -> Next:
    tree, query = reads.tree, reads.query
    succeeded = tree.get(b"m")
    prefixes = (query.key[:length] for length in range(1, len(query.key) + 1))
    spaces = [read_confidential(it, body) for it in prefixes if (body := tree.get(b"n" + it))]
    if not spaces:
        return None
    # Removed spaces can overlap others.
    space = max(spaces, key=lambda it: (not it.is_removed, it.created, len(it.prefix)))
    is_inherited = succeeded is not None and space.created < time_of(Reader(succeeded).u(64))
    grants: list[StoredGrant] = []
    following = None
    if query.reader:
        rows = b"g" + space.id + query.reader
        first = query.start if isinstance(query.start, int) else 0
        try:
            for row in tree.scan(rows + first.to_bytes(4, "big")):
                if not row.key.startswith(rows):
                    break
                epoch = int.from_bytes(row.key[len(rows) :], "big")
                if len(grants) >= query.limit:
                    following = epoch
                    break
                grants.append(read_grant(query.reader.hex(), epoch, row.body()))
        except Missing:
            # A member ends a page early if its proof gets too long, but never before one row.
            if not grants:
                raise
            following = grants[-1].grant.epoch + 1
    reads.items.append(replace(space, is_inherited=is_inherited, grants=tuple(grants)))
    return following


def paid(body: bytes) -> Reader:
    """Skips the account that pays for a row, and the amount."""
    r = Reader(body)
    r.part(8)
    r.take(8)
    return r


def read_stamp(r: Reader) -> Stamp:
    return Stamp(r.u(64), time_of(r.u(64)), r.take(32).hex(), r.part(8).decode() or None)


def read_rules(prefix: bytes, number: int, body: bytes) -> RuleSet:
    r = paid(body)
    stamp, owners, rules = read_stamp(r), r.part(8).decode(), terms.read_rule_set(r.part())
    r.end()
    return RuleSet(prefix, number, stamp, owners or None, dict(rules))


def read_closing(prefix: bytes, body: bytes) -> Closing:
    """Decodes the start of the row. The rest says how far the members' work has come."""
    r = Reader(body)
    phase, closed_by = r.u(8), read_stamp(r)
    need(phase < len(PHASES), "a closing has an unknown phase")
    r.part(8)  # The account that pays.
    forgettable = r.flag()
    r.take(32 * r.flag() + 24)  # The content digest, and three counters.
    r.take(8 * r.flag())  # The start of the waiting time.
    rows = [(r.part(8).decode(), r.u(64), r.part(8).decode() or None) for _ in range(r.u(16))]
    copies = {name: where for name, _, where in rows}
    return Closing(prefix, closed_by, PHASES[phase], copies, forgettable=forgettable)


def read_closing_request(prefix: bytes, body: bytes) -> ClosingRequest:
    r = Reader(body)
    requested_by = read_stamp(r)
    r.part(8)  # The account that pays.
    expires = time_of(r.u(64))
    agreed = tuple(r.part(8).decode() for _ in range(r.u(16)))
    awaited = tuple(r.part(8).decode() for _ in range(r.u(16)))

    # Before format 7, the members examine no records, and the row ends here.
    contents = None
    if r.left:
        digest_so_far = r.take(32).hex()
        r.take(8)  # The height of the last write.
        next_row = r.part()
        contents = None if next_row else digest_so_far
    r.end()
    return ClosingRequest(prefix, requested_by, expires, agreed, awaited, contents)


def read_erasure(key: bytes, row: Row) -> Erasure:
    r = paid(row.body())
    version = r.u(64)
    erasure = Erasure(key, None if version == ALL_VERSIONS else version, read_stamp(r))
    r.end()
    return erasure


def read_announced_key(body: bytes) -> AnnouncedKey:
    r = paid(body)
    announced = AnnouncedKey(read_stamp(r), r.take(terms.READING_KEY_BYTES))
    r.end()
    return announced


def read_signature(subject: bytes, body: bytes) -> StoredSignature:
    r = paid(body)
    stored = StoredSignature(subject, r.take(32).hex(), r.take(terms.SIGNATURE_BYTES))
    r.end()
    return stored


def read_grant(reader: str, epoch: int, body: bytes) -> StoredGrant:
    r = paid(body)
    generation, check, grant = r.u(32), r.take(32), r.take(terms.GRANT_BYTES)
    stored = StoredGrant(Grant(reader, epoch, generation, grant), check, r.take(32).hex())
    r.end()
    return stored


def read_confidential(prefix: bytes, body: bytes) -> ConfidentialSpace:
    r = paid(body)
    facts = r.take(32), terms.read_hides_names(r), r.take(32), time_of(r.u(64))
    state = r.flag(), r.u(32), r.u(32), r.take(32)
    readers = [SpaceReader(r.part().decode(), r.take(32).hex(), r.u(32)) for _ in range(r.u(8))]
    r.end()
    return ConfidentialSpace(prefix, *facts, *state, tuple(readers))


def read_agreement(id: bytes, body: bytes, proof: dict[str, Any], now: datetime) -> Agreement:
    r = paid(body)
    proposer, deadline, recorded = read_stamp(r), time_of(r.u(64)), r.u(8)
    need(recorded < len(STATES), "an agreement has an unknown state")
    # The ledger may record an expiry some blocks after the deadline.
    state = "expired" if STATES[recorded] == "open" and now >= deadline else STATES[recorded]
    closed_by = read_stamp(r) if r.flag() else None
    parties = {r.part().decode(): read_stamp(r) if r.flag() else None for _ in range(r.u(8))}
    transaction = terms.agreed(r)
    r.end()
    answers = closed_by, parties, transaction, transaction.to_bytes()
    return Agreement(id.hex(), state, proposer, deadline, *answers, proof)
