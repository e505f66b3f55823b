"""Decrypts the confidential entries of verified pages and transactions.

Any writer can store an envelope that does not open. Such an entry becomes an item with an error
that names its signer, so that it never stops a listing or a stream. Failures of the network or of a
proof are raised as usual.
"""

import re
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from typing import Any, TypeVar

from . import erasable
from .answers import Agreement, Provenance, Unreadable
from .cancellation import sleep
from .disclosure import TAG_DIGITS, ConfidentialError, Disclosure, Header, is_envelope, sealed_epoch
from .errors import AccessError
from .keyring import Keyring, no_space, not_reader
from .operations import STAND_IN
from .proofs import Page
from .records import Difference, Entry, Query
from .space_cache import View, remember
from .terms import Step, Transaction

T = TypeVar("T")

GRANT_TRIES, GRANT_PAUSE = 20, 0.25
"""A new reader gets its grants one transaction after it was added, so it waits for them."""
NAME_VERSIONS_MAX = 20
"""How many versions of a deleted key are searched for its hidden name."""


@dataclass(frozen=True)
class ConfidentialEntry(Entry):
    """An entry with a plain key and value, or with the `state` `unreadable` and an `error`."""

    stored_key: bytes = b""
    envelope: bytes | None = field(default=None, repr=False)
    error: ConfidentialError | None = field(default=None, compare=False)


def may_hide(key: bytes, prefix: bytes | None = None) -> bool:
    """Returns whether a stored key may be the tag of a name under `prefix`."""
    is_tag = re.fullmatch(b"_private/.*[0-9a-f]{64}", key, re.DOTALL) is not None
    return is_tag and (key if prefix is None else prefix).startswith(key[:-TAG_DIGITS])


class Opener(Keyring):
    """A keyring that opens what the client reads."""

    def stored_query(self, query: Query) -> Query:
        """Returns the query that members are asked in place of one with plain keys."""
        if query.name in ("record", "history", "provenance"):
            return replace(query, key=self.stored_key(self.find(query.key), query.key))
        view = self.find(query.key, is_prefix=True) if query.name in ("list", "diff") else None
        if not view:
            return query
        # A listing should fail, and not be full of errors, if the client has no access at all.
        self.name_keys(view)
        return replace(query, key=view.space.prefix) if view.space.hides_names else query

    def page(self, page: Page[Any], asked: Query) -> Page[Any]:
        """Returns `page` with the plain items that `asked` wants. Its proof is unchanged."""
        items = [self._item(it, page.height) for it in page.items]
        if asked.name in ("list", "diff"):
            items = [it for it in items if self.may_match(it.key, asked.key)]
        return replace(page, items=tuple(items))

    def may_match(self, key: bytes, prefix: bytes) -> bool:
        """Returns whether `key` is under `prefix`, or is a tag that may be."""
        if key.startswith(prefix):
            return True
        view = self.cached(key)
        return may_hide(key, prefix) and (view is None or view.space.hides_names)

    def _item(self, item: Any, height: int) -> Any:
        if isinstance(item, Entry):
            return self._entry(item, height)
        if isinstance(item, Provenance):
            return replace(item, entry=self._entry(item.entry, height))
        if isinstance(item, Difference):
            sides = [it and self._entry(it, height) for it in (item.before, item.after)]
            return Difference(self.cache.names.get(item.key, item.key), sides[0], sides[1])
        if isinstance(item, Agreement):
            writer = item.proposer.client, item.proposer.signer
            if item.update:
                ordinary = item.update.transaction
                opened, unreadable = self.transaction(ordinary, *writer, height, True)
                update = replace(item.update, transaction=opened)
                return replace(item, update=update, unreadable=unreadable)
            transaction, unreadable = self.transaction(item.transaction, *writer, height, True)
            return replace(item, transaction=transaction, unreadable=unreadable)
        return item

    def _entry(self, entry: Entry, height: int) -> Entry:
        stored_key, envelope = entry.key, entry.value
        if not self.is_needed(stored_key) or not (
            envelope is None or self.is_sealed(stored_key, envelope)
        ):
            return entry
        shown = ConfidentialEntry(**vars(entry), stored_key=stored_key, envelope=envelope)
        if envelope is None:
            return replace(shown, key=self._name_of(stored_key, height))
        # A hidden name is erased with its value.
        key = self.cache.names.get(stored_key, stored_key)
        if entry.state == "forgotten":
            return replace(shown, key=key)
        try:
            step = self._open(stored_key, envelope, entry.client or "", entry.signer, height)
        except ConfidentialError as error:
            if error.code == "forgotten":
                return replace(shown, key=key, state="forgotten")
            return replace(shown, key=key, state="unreadable", value=None, error=error)
        return replace(shown, key=step.key, value=step.value)

    def is_sealed(self, stored_key: bytes, value: bytes) -> bool:
        """Returns whether a stored value is an envelope, or the stand-in of one."""
        if not STAND_IN.fullmatch(value):
            return is_envelope(value)
        # Before format 3, an ordinary forgettable space could lie under `_private/`.
        has_older_data = self.client.genesis.has_older_data
        return not has_older_data or bool(self.cached(stored_key) or self.load(stored_key, 0))

    def behind(self, stored_key: bytes, held: bytes, height: int) -> bytes:
        """Returns the envelope that `held` is or stands for."""
        if is_envelope(held):
            return held

        def check_access(view: View) -> None:
            self.name_keys(self._with_grant(view, view.space.epoch))

        self._with_view(stored_key, 0, height, check_access)
        return erasable.fetch(self.client, self.cache, stored_key, held)

    def transaction(
        self, stored: Transaction, client: str, signer: str | None, height: int, is_agreement: bool
    ) -> tuple[Transaction, tuple[Unreadable, ...]]:
        """Opens the changes of a transaction. A change that does not open stays as it is."""
        changes: list[Step] = []
        unreadable: list[Unreadable] = []

        def report(key: bytes, why: str) -> None:
            message = f"{key!r}, signed by {signer or client}: {why}"
            error = ConfidentialError("envelope_unreadable", message)
            unreadable.append(Unreadable(key, signer or client, error))

        def named(step: Step) -> Step:
            key = self._name_of(step.key, height)
            if key == step.key and self._misleads(key, height, is_agreement):
                report(key, "the space hides names, and this is not a name that opens")
            return replace(step, key=key)

        for step in stored.changes:
            if step.value is None:
                step = named(step)
            elif self.is_needed(step.key) and sealed_epoch(step.value) is not None:
                try:
                    step = self._open(step.key, step.value, client, signer, height)
                except ConfidentialError as error:
                    unreadable.append(Unreadable(step.key, signer or client, error))
            changes.append(step)
        conditions = [named(it) for it in stored.conditions]
        # The ledger compares only stored keys, and a name can look like another stored key.
        counts = Counter(it.key for it in changes)
        for before, after in zip(stored.changes, changes, strict=True):
            if before.key != after.key and counts[after.key] > 1:
                if not unreadable:
                    report(before.key, "its name is also the key of another change")
                return stored, tuple(unreadable)
        return Transaction(tuple(conditions), tuple(changes)), tuple(unreadable)

    def change(
        self, stored: Step, client: str, signer: str | None, height: int
    ) -> tuple[Step | None, str | None]:
        """Opens a put or a deletion that has executed, and also returns why it does not open.

        An unknown hidden name becomes empty. The deletion of a key that cannot exist becomes None.
        """
        problem = None
        if stored.value is not None:
            if not is_envelope(stored.value):
                return stored, None
            try:
                return self._open(stored.key, stored.value, client, signer, height), None
            except ConfidentialError as error:
                problem = str(error)
        if (key := self._name_of(stored.key, height)) != stored.key:
            return Step(key), problem
        is_hidden = may_hide(key)
        if self.reader:
            view = self.cached(key)
            if not view or view.height < height:
                view = self.load(key, 0)
            is_tag = is_hidden and view and key[:-TAG_DIGITS] == view.space.prefix
            is_hidden = bool(view and view.space.hides_names)
            if is_hidden and not is_tag and not problem:
                return None, None
        if is_hidden:
            return Step(b""), problem or "the hidden name of a deleted key does not open"
        return Step(key), problem

    def disclose(
        self, stored_key: bytes, envelope: bytes, client: str, signer: str | None, height: int
    ) -> Disclosure:
        """Returns what an outsider needs to verify an envelope that existed at `height`."""
        epoch = Header.read(envelope).epoch

        def use(view: View) -> Disclosure:
            keys = self.keys(self._with_grant(view, epoch), epoch)
            try:
                return keys.disclose(stored_key, bytes.fromhex(client), envelope)
            except ConfidentialError as error:
                which = f"{stored_key!r}, signed by {signer or client}"
                raise ConfidentialError(error.code, f"{which}: {error}") from None

        return self._with_view(stored_key, epoch, height, use)

    def _open(
        self, stored_key: bytes, envelope: bytes, client: str, signer: str | None, height: int
    ) -> Step:
        envelope = self.behind(stored_key, envelope, height)
        content = self.disclose(stored_key, envelope, client, signer, height)
        if content.name_secret is None:
            return Step(stored_key, content.value)
        key = stored_key[:-TAG_DIGITS] + content.name
        return Step(remember(self.cache.names, stored_key, key), content.value)

    def _with_view(self, stored_key: bytes, epoch: int, height: int, use: Callable[[View], T]) -> T:
        """Runs `use` on the cached view, and on a new one if that fails and is below `height`."""
        if not self.reader:
            raise not_reader(stored_key)
        if cached := self.cached(stored_key):
            try:
                return use(cached)
            except ConfidentialError:
                if cached.height >= height:
                    raise
        return use(self._load_view(stored_key, epoch))

    def _load_view(self, stored_key: bytes, epoch: int) -> View:
        try:
            view = self.load(stored_key, epoch)
        except AccessError as error:
            if error.code not in ("forbidden", "proof_withheld"):
                raise
            message = f"opening {stored_key!r} needs a token with the scope read"
            raise ConfidentialError("no_grant", message) from error
        if not view:
            raise no_space(stored_key)
        return view

    def _with_grant(self, view: View, epoch: int) -> View:
        """Waits once for the first grant of a reader that has just been added."""
        space = view.space
        is_new = any(it.key == self.reader and not it.first_epoch for it in space.readers)
        if is_new and epoch == space.epoch and (space.id, epoch) not in self.cache.awaited:
            remember(self.cache.awaited, (space.id, epoch), True)
            for _ in range(GRANT_TRIES):
                if view.space.grants:
                    break
                sleep(GRANT_PAUSE)
                view = self.load(space.prefix, epoch) or view
        return view

    def _misleads(self, stored_key: bytes, height: int, is_agreement: bool) -> bool:
        """Returns whether a condition or deletion must not be shown with this stored key.

        In a space that hides names, it would look like one on the entry of that name, although it
        never concerns that entry. A party must know what it agrees to. Other events keep a stored
        key of 64 hex digits, unless that is also the name of an entry.
        """
        if not self.is_needed(stored_key):
            return False
        try:
            view = self.cached(stored_key) or self._load_view(stored_key, 0)
        except ConfidentialError:
            return False
        if not view.space.hides_names:
            return False
        is_tag = may_hide(stored_key) and stored_key[:-TAG_DIGITS] == view.space.prefix
        if is_agreement or not is_tag:
            return True
        if not self._hides(stored_key, height):
            return False
        return bool(self.client.page(Query("record", self.stored_key(view, stored_key))).items)

    def _name_of(self, stored_key: bytes, height: int) -> bytes:
        """Returns the key behind a stored key, or the stored key if no version shows it."""
        is_tag = self.is_needed(stored_key) and may_hide(stored_key)
        if is_tag and stored_key not in self.cache.names and self._hides(stored_key, height):
            page = self.client.page(Query("history", stored_key, None, NAME_VERSIONS_MAX))
            for entry in page.items:
                if entry.state == "present" and not self._entry(entry, page.height).error:
                    break
        return self.cache.names.get(stored_key, stored_key)

    def _hides(self, stored_key: bytes, height: int) -> bool:
        """Returns whether this client can read a name behind `stored_key`."""

        def use(view: View) -> bool:
            if view.space.hides_names and view.start == 0 and not view.space.grants:
                raise not_reader(view.space.prefix)
            return view.space.hides_names and bool(self.name_keys(view))

        try:
            return self._with_view(stored_key, 0, height, use)
        except ConfidentialError:
            return False
