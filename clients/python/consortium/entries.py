"""Writes, reads, lists, follows and proves entries with the same calls in every kind of space.

The ledger stores a value as it is, as a salted digest if its space is forgettable, or encrypted if
its space is confidential. `Entries` takes and returns only plain keys and values, and does whatever
each space requires. See docs/use/entries.md.

>>> entries = client.entries()
>>> entries.write_json("people/17", {"name": "Ada"}, id="hire-17")
>>> entries.read("people/17").json()
{'name': 'Ada'}
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Self

from . import entry_fields, entry_lookup, entry_writer
from .encoding import Text, raw
from .entry import Content, Entry, EntryProof, NoValue, Reload, Written
from .entry_follower import Follower
from .entry_listing import EntryListing
from .entry_reader import EntryReader
from .erasure_counts import present_counts
from .errors import Error, Refused
from .exact_json import compact_json
from .fields import Patch
from .ids import id_in_use
from .interface import ClientInterface
from .records import Moment, Query, check_moment
from .retries import unless_executed
from .terms import Transaction

__all__ = [
    "Content",
    "Entries",
    "Entry",
    "EntryListing",
    "EntryProof",
    "Follower",
    "NoValue",
    "Reload",
    "Written",
]

PAGE_ITEMS = 256
"""The number of items in a page of a listing or a history."""


@dataclass(frozen=True)
class Entries:
    """The entries of one ledger, from `Client.entries`. Threads may share it.

    A write returns when it is durable, and raises `Rejected` if the ledger rejects it. After
    `Unreachable` it may still execute, so repeat it only with the same `id`.
    """

    _client: ClientInterface = field(repr=False)
    _at: Moment | None = None
    _fetches: bool = True
    _rewrites_erased: bool = False
    _accepts_neighbours: bool = False

    def at(self, moment: Moment) -> Self:
        """Returns entries whose `read`, `list`, `history` and `prove` show a past moment."""
        check_moment(moment)
        return replace(self, _at=moment)

    def withholding(self) -> Self:
        """Returns entries that give `withheld` instead of fetching a forgettable value.

        Use them to fill a copy that `forget` could not reach.
        """
        return replace(self, _fetches=False)

    def with_neighbours(self) -> Self:
        """Returns entries whose `prove` accepts a file that also shows other records.

        A proof has such records before format 7, and under a prefix that was closed before that.
        """
        return replace(self, _accepts_neighbours=True)

    def rewriting_erased(self) -> Self:
        """Returns entries whose writes may give values to keys that have been forgotten.

        Use them only for a value that somebody has decided to store again, and never for one from
        a queue, a file or an earlier read, which may be older than the erasure.
        """
        return replace(self, _rewrites_erased=True)

    def write(self, key: Text, value: Text, id: str | None = None) -> Written:
        """Sets `key` to `value`."""
        if self._rewrites_erased:
            return self.transact({raw(key): raw(value)}, id=id)
        self._require("records", "kv")
        with unless_executed(self._client, id):
            return entry_writer.write(self._client, raw(key), raw(value), id)

    def write_json(self, key: Text, value: object, id: str | None = None) -> Written:
        """Sets `key` to the JSON of `value`, in which a `Decimal` is a number with all its digits.

        A retry needs the fields in the same order.
        """
        return self.write(key, compact_json(value), id)

    def set(
        self,
        key: Text,
        fields: Mapping[str, object] | str,
        *,
        expected: Mapping[str, object] | str = "{}",
        id: str | None = None,
    ) -> Written:
        """Replaces or adds top-level `fields` of the JSON object at `key`, and keeps the others.

        It fails with the code `unmet` unless the record exists and has the `expected` values, whose
        numbers are compared digit by digit. Either argument can be JSON text or hold a `Decimal`.
        The members set the fields, unless the record is confidential or forgettable.
        """
        self._require("records")
        texts = (it if isinstance(it, str) else compact_json(dict(it)) for it in (fields, expected))
        with unless_executed(self._client, id):
            return entry_fields.set_fields(
                self._client, raw(key), Patch(*texts), id, rewrites_erased=self._rewrites_erased
            )

    def delete(self, key: Text, id: str | None = None) -> Written:
        """Deletes `key`, whose history stays. The ledger rejects this if the key is absent."""
        self._require("records", "kv")
        with unless_executed(self._client, id):
            return entry_writer.delete(self._client, raw(key), id)

    def forget(self, key: Text, id: str | None = None) -> Written:
        """Erases all past and current values of a key in a forgettable space (owner only)."""
        self._require("records")
        with unless_executed(self._client, id):
            return entry_writer.forget(self._client, raw(key), id)

    def transact(
        self,
        changes: Mapping[Any, Text | None],
        *,
        if_value: Mapping[Any, Text | None] | None = None,
        if_version: Mapping[Any, int] | None = None,
        id: str | None = None,
    ) -> Written:
        """Makes all `changes` if all conditions hold. The keys can lie in any kinds of space.

        A value of None deletes the key in `changes`, and requires it to be absent in `if_value`. A
        condition on a secret value does not reveal that value.
        """
        self._require("records")
        transaction = Transaction.of(changes, if_value, if_version)
        with unless_executed(self._client, id):
            if self._rewrites_erased:
                return self._rewrite(transaction, id)
            return entry_writer.transact(self._client, transaction, id)

    def read(self, key: Text) -> Entry:
        """Returns the entry of `key`, also if it is absent, forgotten, unreadable or closed."""
        return entry_lookup.read(self._reader(), raw(key), self._at)

    def list(self, prefix: Text = "") -> EntryListing:
        """Lists the entries under `prefix` that are not absent, in the order of their keys.

        In a space that hides names, the whole space is read in the order of the stored keys, and
        an entry whose name is unknown is listed for any prefix.
        """
        self._require("records")
        reader, prefix = self._reader(), raw(prefix)
        query = Query("list", prefix, None, PAGE_ITEMS, self._at)
        return EntryListing(reader, query, reader.opener.place(prefix, is_prefix=True))

    def history(self, key: Text) -> EntryListing:
        """Lists the retained versions of `key`, newest first. A deletion is `absent`."""
        self._require("records")
        reader, key = self._reader(), raw(key)
        newest = None if self._at is None else self.withholding().read(key).version or 0
        query = Query("history", key, newest, PAGE_ITEMS)
        return EntryListing(reader, query, reader.opener.place(key))

    def follow(self, prefix: Text, position: int | str, reveal: bool = False) -> Follower:
        """Follows the changes under `prefix`, from the position of a listing or a follower.

        A forgettable value is `withheld` unless you `reveal` it. **`forget` cannot reach your
        copy**, so you must then erase all values that you have kept of a key when it becomes
        `forgotten`, and of all keys under the prefix of a `Reload`.
        """
        return Follower(EntryReader(self._client, reveal), raw(prefix), position)

    def prove(self, key: Text) -> EntryProof:
        """Returns the entry with a file that proves its value, or that it is absent or forgotten.

        **The file contains the plain value**, and `forget` cannot erase it there. Raises `NoValue`
        for other content, and `ProofHasNeighbours` if the file would show other records.
        """
        return entry_lookup.prove(self._reader(), raw(key), self._at, self._accepts_neighbours)

    def _rewrite(self, transaction: Transaction, id: str | None) -> Written:
        """Makes a transaction that follows all erasures of its keys so far."""
        keys = [step.key for step in transaction.changes if step.value is not None]
        conditions = transaction.conditions + present_counts(self._client, keys)
        transaction = replace(transaction, conditions=conditions)
        try:
            return entry_writer.transact(self._client, transaction, id)
        except Refused as error:
            # A retry states a higher count after another erasure, which a new id would undo.
            if error.code == "conflict":
                raise id_in_use() from None
            raise

    def _reader(self) -> EntryReader:
        if self._at is not None:
            self._require("records")
        self._require("records", "kv")
        return EntryReader(self._client, self._fetches)

    def _require(self, *applications: str) -> None:
        if self._client.genesis.parameters["application"] not in applications:
            needed = " or ".join(applications)
            raise Error(f"this call needs the application {needed}, but the ledger runs another")
