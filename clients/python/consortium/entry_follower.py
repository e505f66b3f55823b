"""Follows the changes of entries, for a program that keeps a copy of them.

Invariants:
- A forgettable value is not returned unless the program has asked for that.
- A change is passed only after it has been opened, so none is lost if a call fails or is cancelled.
"""

import threading
from dataclasses import replace
from typing import Self

from .cancellation import Cancelled, Scope
from .disclosure import SEALED_STAND_IN
from .effects import Change, may_match
from .entry import Entry, Reload
from .entry_reader import EntryReader, without_value
from .errors import Refused
from .feed import Feed
from .opening import may_hide
from .operations import STAND_IN
from .records import Query, microseconds


class StoredFeed(Feed):
    """A feed that leaves puts as they are, because a decrypted value can look like a digest."""

    def _select(self, change: Change) -> Change | None:
        if change.kind != "put":
            return super()._select(change)
        return change if may_match(change.key, self._prefix) else None


class Follower:
    """An iterator over the changes under a prefix, in ledger order. Use `with` to close it.

    It yields an `Entry` if a key has new content, or a `Reload`. After an exception, the next call
    tries again from `position`.
    """

    def __init__(self, reader: EntryReader, prefix: bytes, position: int | str) -> None:
        self._reader, self._prefix = reader, prefix
        self._feed = StoredFeed(reader.client, position, None, prefix)
        reader.client._track(self._feed)
        self._position = self._feed.position
        # The change that has been taken from the feed, but has not been returned yet.
        self._pending: Change | None = None
        self._reading = threading.Lock()

    @property
    def position(self) -> str:
        """The position after the last change that was returned. Save it with your copy."""
        return self._position

    def close(self) -> None:
        """Closes the connection, and ends a wait in another thread. Iterating again reconnects."""
        self._feed.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Entry | Reload:
        if change := self._next(self._scope):
            return change
        raise StopIteration

    @property
    def _scope(self) -> Scope:
        return self._feed._scope

    def _next(self, scope: Scope) -> Entry | Reload | None:
        """Returns the next change, or None as soon as `scope` is cancelled."""
        with self._reading:
            while True:
                self._pending = self._pending or self._feed._next(scope)
                if not self._pending:
                    self._position = self._feed.position
                    return None

                try:
                    with scope.entered():
                        described = self._describe(self._pending)
                except Cancelled:
                    return None

                self._pending, self._position = None, self._feed.position
                if described:
                    return described

    def _describe(self, change: Change) -> Entry | Reload | None:
        """Returns what `change` means for a copy of the entries, if anything."""
        stored_key = change.stored_key
        match change.kind:
            case "put":
                entry = self._put(change)
            case "delete":
                entry = replace(without_value(stored_key, "absent"), key=change.key)
            case "unreadable":
                entry = without_value(stored_key, "unreadable", change.problem)
            case "forget":
                if space := self._space_of_hidden_name(change):
                    return Reload(max(space, self._prefix))
                entry = without_value(stored_key, "forgotten")
            case "reload":
                return Reload(max(change.key, self._prefix))
            case _:
                return None

        # The feed passes on every value whose hidden name may be under the prefix.
        is_known = entry.key != stored_key or entry.content == "value"
        if is_known and not entry.key.startswith(self._prefix):
            return None
        return replace(
            entry,
            height=change.height,
            time_us=microseconds(change.time),
            client=change.client,
            signers=change.signers,
        )

    def _put(self, change: Change) -> Entry:
        reader, key, stored = self._reader, change.stored_key, change.value or b""
        if reader.opener.is_needed(key) and (sealed := SEALED_STAND_IN.fullmatch(stored)):
            stored = sealed[1]

        signer = next(iter(change.signers), None)
        entry = reader.open(key, stored, change.client, signer, change.height)
        if not (reader.has_spaces and entry._value == stored and STAND_IN.fullmatch(stored)):
            return entry

        # No forgettable space has the key now. If the key is gone too, it may have had one.
        try:
            is_gone = not reader.client.page(Query("record", key)).items
        except Refused as error:
            if error.code != "closed":
                raise
            return entry
        return without_value(key, "forgotten") if is_gone else entry

    def _space_of_hidden_name(self, change: Change) -> bytes | None:
        """Returns the prefix of the space if `change` erases a name that this reader may have seen.

        A hidden name is erased with its value, so the reader cannot be told which key to drop.
        """
        opener, key = self._reader.opener, change.stored_key
        if not (opener.is_needed(key) and may_hide(key) and opener._hides(key, change.height)):
            return None
        view = opener.cached(key) or opener.load(key, 0)
        return view.space.prefix if view else None
