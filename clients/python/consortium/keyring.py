"""Finds confidential spaces on the ledger, and opens this client's grants.

Invariants:
- Spaces, epochs and grants come only from verified proofs.
- Beyond `_private/MEMBER/`, the search for a key's space sends at most one byte more of the key
  than it shares with the prefix of a space or with a stored key, so it never sends a hidden name.
- `current` returns only a state that a quorum or a new block has confirmed, and whose readers
  follow from what this client remembers.
"""

import importlib
import math
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple

from .agreement import agreed
from .answers import ConfidentialSpace, StoredGrant
from .closed import closing_of
from .disclosure import PRIVATE, ConfidentialError, is_envelope
from .encoding import EPOCH, fixed
from .errors import Refused, need
from .interface import ClientInterface
from .member import Member
from .operations import STAND_IN
from .pins import Pins, ReaderList, changed, revoked_reader
from .records import Query
from .signatures import Signatures
from .space_cache import Cache, View, remember
from .space_search import PAGE_SPACES, resume
from .terms import Readers, Transaction

if TYPE_CHECKING:
    from .confidential import EpochKeys

GRANTS_PER_PAGE = 100
READS_MAX = 4
"""How often a space is read if its readers keep changing while they are checked."""


class Place(NamedTuple):
    """Where a caller's key or prefix lies."""

    view: View | None
    """Its confidential space, which may have been removed."""
    public: bytes
    """Without a space, the part of it that the members may see."""
    is_unused: bool = False
    """Whether that part is shorter. No stored key begins with it, so the answer is the same."""


def member_prefix(key: bytes) -> bytes:
    """Returns `_private/MEMBER/`, or `_private/` if `key` names no member."""
    return key[: key.find(b"/", len(PRIVATE)) + 1] or PRIVATE


def shared_bytes(one: bytes, other: bytes) -> int:
    """Returns the length of the longest common prefix."""
    length = min(len(one), len(other))
    return next((index for index in range(length) if one[index] != other[index]), length)


def need_library() -> None:
    """Raises unless `consortium.confidential` can be imported. Other programs do not need it."""
    try:
        importlib.import_module(".confidential", __package__)
    except ImportError as error:
        advice = "install consortium-client[confidential]"
        message = f"confidential values need cryptography 48 or later: {advice}"
        raise ConfidentialError("no_library", message) from error


def not_reader(key: bytes) -> ConfidentialError:
    message = f"this client is not a reader of {key!r}: ask the space's owner to add it"
    return ConfidentialError("not_reader", message)


def no_space(key: bytes) -> ConfidentialError:
    message = f"{key!r} is in no confidential space: create one with readers="
    return ConfidentialError("no_space", message)


class Keyring:
    """The client's access to confidential spaces. All of its state is in the client's cache."""

    def __init__(self, client: ClientInterface) -> None:
        self.client = client
        self.reader = client.key.public if client.key else None
        self.cache = client._caches.setdefault(self.reader, Cache())

    @property
    def pins(self) -> Pins:
        return Signatures(self.client).pins

    def is_needed(self, key: bytes) -> bool:
        """Returns whether `key` may be confidential."""
        is_records: bool = self.client.genesis.parameters["application"] == "records"
        return is_records and key.startswith(PRIVATE)

    def is_confidential(self, key: bytes) -> bool:
        """Like `is_needed`, but also looks for a space if the key may be from before format 3."""
        has_older_data = self.client.genesis.has_older_data
        return self.is_needed(key) and bool(
            not has_older_data or self.cached(key) or self.find(key)
        )

    def cached(self, key: bytes) -> View | None:
        """Returns the last view of the space that contains `key`."""
        views = [it for it in list(self.cache.views.values()) if key.startswith(it.space.prefix)]
        return max(views, key=lambda it: it.height, default=None)

    def load(self, stored_key: bytes, start: int) -> View | None:
        """Reads the space that contains `stored_key`, which is sent to the members."""
        reader = bytes.fromhex(self.reader) if self.reader else None
        query = Query("confidential", stored_key, start, GRANTS_PER_PAGE, reader=reader)
        page = self.client.page(query)
        if not page.items:
            return None
        until = page.next if isinstance(page.next, int) else math.inf
        view = View(page.items[0], page.height, start, until)
        return remember(self.cache.views, view.space.prefix, view)

    def find(self, key: bytes, *, is_prefix: bool = False) -> View | None:
        """Reads the space that contains a key or prefix, without sending it to the members.

        Returns None if it is in no confidential space and may be sent, and raises if it may not.
        """
        known = self.cached(key)
        place = self._listed(key, is_prefix)
        if place:
            return place.view
        view = self._unlisted(key).view
        if view or (self.client.genesis.has_older_data and not known):
            return view
        raise no_space(key)

    def place(self, key: bytes, *, is_prefix: bool = False) -> Place:
        """Returns where a caller's key or prefix lies, without sending it to the members."""
        return self._listed(key, is_prefix) or self._unlisted(key)

    def _listed(self, key: bytes, is_prefix: bool) -> Place | None:
        """Places a key with the list of spaces, if that is enough."""
        if not self.is_needed(key):
            return Place(None, key)
        known = self.cached(key)
        if known and not known.space.is_removed:
            again = self.load(known.space.prefix, known.space.epoch)
            if again and not again.space.is_removed:
                return Place(again, key)
        base = member_prefix(key)
        is_public = is_prefix and key == base
        query: Query | None = Query("spaces", base, None, PAGE_SPACES)
        while query:
            page = self.client.page(query)
            for space in page.items:
                if key.startswith(space.prefix):
                    return Place(self.load(space.prefix, 0), key)
                is_public |= is_prefix and space.prefix.startswith(key)
            is_public |= is_prefix and isinstance(page.next, bytes) and page.next.startswith(key)
            start = resume(key, page.next)
            query = replace(query, start=start) if start else None
        return Place(None, key) if is_public else None

    def _unlisted(self, key: bytes) -> Place:
        """Places a key that no listed space contains, by looking at the stored keys near it.

        The key may still end with a hidden name, because its prefix may be mistyped, its space may
        have been removed, or a member may deny that space.
        """
        known = self.cached(key)
        view = self.load(known.space.prefix, 0) if known else None
        if view:
            return Place(view, key)

        base = public = member_prefix(key)
        while nearest := self._nearest(base, public):
            stored_key, may_be_sealed = nearest
            view = self.load(stored_key, 0) if may_be_sealed else None
            if view and key.startswith(view.space.prefix):
                return Place(view, key)
            if stored_key.startswith(key):
                return Place(None, key)

            # If the stored key differs within the part that was sent, none begins with that part.
            longer = shared_bytes(key, stored_key) + 1
            if longer <= len(public):
                break
            public = key[:longer]
            if stored_key > key:
                break
        return Place(None, public, is_unused=public != key)

    def _nearest(self, prefix: bytes, start: bytes) -> tuple[bytes, bool] | None:
        """Returns the first stored key from `start` on, and whether its value may be encrypted."""
        # Unlike a listing, a diff from the beginning of time also has the deleted keys.
        query = Query("diff", prefix, start, 1, None, EPOCH)
        try:
            page = self.client.page(query)
        except Refused as error:
            return closing_of(self.client, query, error)[0].prefix, True

        if not page.items:
            # The page may have ended at a closed prefix.
            return (page.next, True) if isinstance(page.next, bytes) else None
        value = page.items[0].after.value if page.items[0].after else None
        return page.items[0].key, not value or is_envelope(value) or bool(STAND_IN.fullmatch(value))

    def is_stored(self, key: bytes) -> bool:
        """Returns whether `key` is closed or has an entry, which may be that of its deletion.

        A request has only one byte more of the key than it shares with a stored key.
        """
        sent_bytes = 1
        while sent_bytes <= len(key):
            try:
                page = self.client.page(Query("diff", key[:sent_bytes], None, 1, None, EPOCH))
            except Refused as error:
                if error.code != "closed":
                    raise
                return True

            # A page without an item may have ended at a closed prefix.
            nearest = page.items[0].key if page.items else page.next
            if not isinstance(nearest, bytes) or nearest >= key:
                return nearest == key
            sent_bytes = max(sent_bytes, shared_bytes(key, nearest)) + 1
        return False

    def existing(self, key: bytes) -> View:
        """Like `find`, but raises unless a confidential space exists there."""
        view = self.find(key)
        if not view or view.space.is_removed:
            raise no_space(key)
        return view

    def current(self, key: bytes) -> View:
        """Returns the newest state of the space that contains `key`, for sealing or granting."""
        view, signatures = self.confirmed(key), Signatures(self.client)
        for _ in range(1, READS_MAX):
            try:
                signatures.pins.check_key(view.space, key)
                signatures.check_list(ReaderList.of(view.space))
            except ConfidentialError:
                # The signature or the pin may be newer than the list that was read.
                revision, view = view.space.revision, self.confirmed(key)
                if view.space.revision == revision:
                    raise
            else:
                return view
        raise changed(view.space.prefix, "keeps changing its readers")

    def current_keys(self, view: View) -> "EpochKeys":
        """Returns the secrets with which to seal, for a view that `current` has returned."""
        space, keys = view.space, self.keys(view, view.space.epoch)
        # A grant has a check of its own, which nobody has signed.
        if keys.epoch.check != space.check:
            raise changed(space.prefix, f"has been shown with two secrets for epoch {space.epoch}")
        return keys

    def check_key(self, view: View | None, key: bytes) -> None:
        """Raises if the client remembers another space for `key`, which may have hidden it."""
        if view and self.client.key:
            self.pins.check_key(view.space, key)

    def confirmed(self, key: bytes) -> View:
        """Like `current`, but ignores the pin."""
        view = self.existing(key)
        # A single member could show a state from a time when the ledger tolerated no fault.
        members = self.client._members
        if len(members.order) <= max(members.faults(self.client.genesis.seats), 1):
            # Its block did not exist before this call, and later reads are at least as new as it.
            self.client.submit(Transaction((), ()).to_bytes())
            view = self.existing(key)
        if view.space.origin != self.client.genesis.chain and not view.space.is_inherited:
            message = f"the space {view.space.prefix!r} was made for another ledger"
            raise ConfidentialError("changed", f"{message}: ask its owner to create it again")
        return view

    def names(
        self, is_wanted: Callable[[str, str], bool], keys: Iterable[str] = ()
    ) -> dict[str, str]:
        """Returns the wanted names by their keys, on which f + 1 members must agree.

        They have no proof, so no secret may depend on the result alone. If `keys` are given, the
        members leave out all others, of which there can be thousands.
        """
        selection = f"?keys={','.join(keys)}" if keys else ""

        def ask(member: Member, seconds: float) -> tuple[dict[str, str], int]:
            told = member.ask(f"/v1/signers{selection}", seconds)
            named = {fixed(it["key"]).hex(): it["name"] for it in told["signers"]}
            need(all(isinstance(it, str) for it in named.values()), "a signer's name is malformed")
            return {key: name for key, name in named.items() if is_wanted(key, name)}, told[
                "height"
            ]

        members = self.client._members
        needed = members.convincing(self.client.genesis.seats)
        return agreed(members, needed, self.client._seen, ask)[0]

    def check_named(self, prefix: bytes, readers: Readers) -> None:
        """Raises if a reader's key has lost its name, because it may have been stolen."""
        named = self.names(lambda key, name: readers.get(key) == name, readers)
        for name in (name for key, name in readers.items() if key not in named):
            raise revoked_reader(prefix, name)

    def keys(self, view: View, epoch: int) -> "EpochKeys":
        """Returns the secrets of one epoch."""
        space = view.space
        if known := self.cache.keys.get((space.id, epoch)):
            return known
        other = view if view.start <= epoch < view.until else self.load(space.prefix, epoch)
        for stored in other.space.grants if other and other.space.id == space.id else ():
            if stored.grant.epoch == epoch:
                return self.open(space, stored)
        raise self._no_grant(space, epoch)

    def name_keys(self, view: View) -> "EpochKeys":
        """Returns the secrets of any epoch, which all have the same name key."""
        if known := self.cache.keys.get((view.space.id, None)):
            return known
        failure = self._no_grant(view.space, view.space.epoch)
        for stored in self.grants(view.space):
            try:
                return self.open(view.space, stored)
            except ConfidentialError as error:
                failure = error
        raise failure

    def grants(self, space: ConfidentialSpace, start: int = 0) -> Iterator[StoredGrant]:
        """Yields this client's grants in the order of their epochs."""
        while (view := self.load(space.prefix, start)) and view.space.id == space.id:
            yield from view.space.grants
            if view.until == math.inf:
                return
            start = int(view.until)

    def open(self, space: ConfidentialSpace, stored: StoredGrant) -> "EpochKeys":
        need_library()
        from .confidential import Epoch, Space

        reader, epoch, generation, grant = stored.grant
        secret = self.client._own_key().reading_secret(generation)
        facts = Space(space.origin, space.prefix, space.hides_names, space.id)
        try:
            keys = secret.open_grant(facts, Epoch(epoch, stored.check), fixed(reader), grant)
        except ConfidentialError as error:
            which = f"epoch {epoch} of {space.prefix!r}, granted by {stored.granter}"
            raise ConfidentialError(error.code, f"{which}: {error}") from None
        remember(self.cache.keys, (space.id, None), keys)
        return remember(self.cache.keys, (space.id, epoch), keys)

    def stored_key(self, view: View | None, key: bytes) -> bytes:
        """Returns the key under which the ledger stores `key`."""
        if not view or not view.space.hides_names:
            return key
        stored_key = self.name_keys(view).stored_key(key)
        remember(self.cache.names, stored_key, key)
        return stored_key

    def _no_grant(self, space: ConfidentialSpace, epoch: int) -> ConfidentialError:
        if all(it.key != self.reader for it in space.readers):
            return not_reader(space.prefix)
        message = f"this key has no grant for epoch {epoch} of {space.prefix!r}"
        return ConfidentialError("no_grant", f"{message}: ask the owner to add it with the past")
