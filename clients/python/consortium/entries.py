"""Writes, reads, lists, follows and proves entries with the same calls in every kind of space.

The ledger stores a value as it is, as a salted digest if its space is forgettable, or encrypted if
it is confidential or has private fields. `Entries` takes and returns only plain keys and values,
and does whatever each space requires. See docs/use/entries.md.

>>> entries = client.entries()
>>> entries.write_json("people/17", {"name": "Ada"}, id="hire-17")
>>> entries.read("people/17").json()
{'name': 'Ada'}
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Self

from . import arguments
from .arguments import Values, Versions
from .connection import Connection
from .encoding import Text
from .entry import Entry as Entry
from .entry import EntryProof, change_of
from .entry import Reload as Reload
from .exact_json import compact_json, parse_json
from .listing import Listing, PendingListing
from .native import Blocking, Fields, blocking
from .records import Moment
from .streams import AsyncStream, Stream
from .written import Written


def _figures(totals: Iterable[Mapping[str, Any]]) -> dict[str, Any]:
    return {total["name"]: parse_json(total["value"] or "null") for total in totals}


@dataclass(frozen=True)
class AsyncEntries:
    """Like `Entries`, from `AsyncClient.entries`. A cancelled write may still execute."""

    _connection: Connection = field(repr=False)
    _read_options: Fields = field(default_factory=dict)
    _rewrites_erased: bool = False

    def at(self, moment: Moment) -> Self:
        """Like `Entries.at`."""
        return self._reading(at=arguments.moment(moment))

    def withholding(self) -> Self:
        """Like `Entries.withholding`."""
        return self._reading(withholding=True)

    def with_neighbours(self) -> Self:
        """Like `Entries.with_neighbours`."""
        return self._reading(with_neighbours=True)

    def rewriting_erased(self) -> Self:
        """Like `Entries.rewriting_erased`."""
        return replace(self, _rewrites_erased=True)

    async def write(self, key: Text, value: Text, id: str | None = None) -> Written:
        """Sets `key` to `value`. If the rulebook computes the key, give only the space's prefix."""
        return await self._write("write", key=key, value=value, id=id)

    async def write_json(self, key: Text, value: object, id: str | None = None) -> Written:
        """Sets `key` to the JSON of `value`, in which a `Decimal` is a number with all its digits.

        A retry needs the fields in the same order.
        """
        return await self.write(key, compact_json(value), id)

    async def set(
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
        """
        objects = {"fields": object_text(fields), "expected": object_text(expected)}
        return await self._write("set", key=key, id=id, **objects)

    async def delete(self, key: Text, id: str | None = None) -> Written:
        """Deletes `key`, whose history stays. The ledger rejects this if the key is absent."""
        return await self._write("delete", key=key, id=id)

    async def forget(self, key: Text, id: str | None = None) -> Written:
        """Erases all past and current values of a key in a forgettable space (owner only)."""
        return await self._write("forget", key=key, id=id)

    async def transact(
        self,
        changes: Values,
        *,
        if_value: Values | None = None,
        if_version: Versions | None = None,
        id: str | None = None,
    ) -> Written:
        """Makes all `changes` if all conditions hold. The keys can lie in any kinds of space.

        A value of None deletes the key in `changes`, and requires it to be absent in `if_value`. A
        condition on a secret value does not reveal that value.
        """
        terms = arguments.transaction(changes, if_value, if_version)
        return await self._write("transact", id=id, **terms)

    async def read(self, key: Text) -> Entry:
        """Returns the entry of `key`, also if it is absent, forgotten, unreadable or closed."""
        return Entry._of(await self._read("read", key=key))

    async def totals(self, key: Text, *, month: str | None = None) -> dict[str, Any]:
        """Returns the totals of the record at `key`, with None for one that it cannot read.

        They include formulas, and cells such as `balance.eur`. With a `month` such as `2027-12`,
        they are those that are kept per month, at the end of that month.
        """
        return _figures(await self._read("totals", key=key, month=month))

    async def list_totals(
        self, prefix: Text, *, month: str | None = None
    ) -> dict[bytes, dict[str, Any]]:
        """Returns the `totals` of each record under `prefix`, which must lie within one space."""
        records = await self._read("list_totals", prefix=prefix, month=month)
        return {record["key"]: _figures(record["totals"]) for record in records}

    async def prove_totals(self, key: Text, *, month: str | None = None) -> str:
        """Returns the text of a file that proves the public `totals` of the record at `key`.

        For a past time, **the file contains all records of the spaces that the totals add up**.
        """
        proved = await self._read("prove_totals", key=key, month=month)
        return str(proved["file"])

    async def prove(self, key: Text) -> EntryProof:
        """Returns the entry with a file that proves its value, or that it is absent or forgotten.

        **The file contains the plain value**, and `forget` cannot erase it there. Raises `NoValue`
        for other content, and `ProofHasNeighbours` if the file would show other records.
        """
        proved = await self._read("prove", key=key)
        return EntryProof(Entry._of(proved["entry"]), proved["file"], proved["reveals_secret"])

    def list(self, prefix: Text = "") -> PendingListing[Entry]:
        """Like `Entries.list`, for use with `await` or `async for`."""
        request = self._read_options | {"prefix": prefix}
        return PendingListing(self._connection, "list", request, Entry._of)

    def history(self, key: Text) -> PendingListing[Entry]:
        """Like `Entries.history`, for use with `await` or `async for`."""
        request = self._read_options | {"key": key}
        return PendingListing(self._connection, "history", request, Entry._of)

    def follow(
        self, prefix: Text, position: int | str, reveal: bool = False
    ) -> AsyncStream[Entry | Reload, str]:
        """Like `Entries.follow`."""
        request = {"prefix": prefix, "from": position, "reveal": reveal}
        return self._connection.follow("follow", request, change_of)

    def _reading(self, **options: object) -> Self:
        return replace(self, _read_options=self._read_options | options)

    async def _read(self, method: str, **request: object) -> Any:
        return await self._connection.call(method, **request, **self._read_options)

    async def _write(self, method: str, **request: object) -> Written:
        written = await self._connection.call(
            method, rewrites_erased=self._rewrites_erased, **request
        )
        return Written(self._connection, written)


class Entries(Blocking[AsyncEntries]):
    """The entries of one ledger, from `Client.entries`. Threads may share it.

    A write returns when it is durable, and raises `Rejected` if the ledger rejects it. After
    `Unreachable` it may still execute, so repeat it only with the same `id`.
    """

    def at(self, moment: Moment) -> "Entries":
        """Returns entries whose reads, listings and proofs show a past moment."""
        return Entries(self._inner.at(moment))

    def withholding(self) -> "Entries":
        """Returns entries that give `withheld` instead of fetching a forgettable value.

        Use them to fill a copy that `forget` could not reach.
        """
        return Entries(self._inner.withholding())

    def with_neighbours(self) -> "Entries":
        """Returns entries whose `prove` accepts a file that also shows other records.

        A proof has such records before format 7, and under a prefix that was closed before that.
        """
        return Entries(self._inner.with_neighbours())

    def rewriting_erased(self) -> "Entries":
        """Returns entries whose writes may give values to keys that have been forgotten.

        Use them only for a value that somebody has decided to store again, and never for one from
        a queue, a file or an earlier read, which may be older than the erasure.
        """
        return Entries(self._inner.rewriting_erased())

    write = blocking(AsyncEntries.write)
    write_json = blocking(AsyncEntries.write_json)
    set = blocking(AsyncEntries.set)
    delete = blocking(AsyncEntries.delete)
    forget = blocking(AsyncEntries.forget)
    transact = blocking(AsyncEntries.transact)
    read = blocking(AsyncEntries.read)
    totals = blocking(AsyncEntries.totals)
    list_totals = blocking(AsyncEntries.list_totals)
    prove_totals = blocking(AsyncEntries.prove_totals)
    prove = blocking(AsyncEntries.prove)

    def list(self, prefix: Text = "") -> Listing[Entry]:
        """Lists the entries under `prefix` that are not absent, in the order of their keys.

        In a space that hides names, the whole space is read in the order of the stored keys, and
        an entry whose name is unknown is listed for any prefix.
        """
        return Listing(self._inner.list(prefix))

    def history(self, key: Text) -> Listing[Entry]:
        """Lists the retained versions of `key`, newest first. A deletion is `absent`."""
        return Listing(self._inner.history(key))

    def follow(
        self, prefix: Text, position: int | str, reveal: bool = False
    ) -> Stream[Entry | Reload, str]:
        """Follows the changes under `prefix`, from the position of a listing or a follower.

        A forgettable value is `withheld` unless you `reveal` it. **`forget` cannot reach your
        copy**, so you must then erase all values that you have kept of a key when it becomes
        `forgotten`, and of all keys under the prefix of a `Reload`.
        """
        return Stream(self._inner.follow(prefix, position, reveal))


def object_text(fields: Mapping[str, object] | str) -> str:
    return fields if isinstance(fields, str) else compact_json(dict(fields))
