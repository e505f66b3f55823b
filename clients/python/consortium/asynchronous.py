"""The client for `asyncio` programs, whose methods `Client` also uses."""

import builtins
import json
import ssl
from collections import deque
from collections.abc import Iterable, Mapping
from datetime import timedelta
from typing import TYPE_CHECKING, Any, ClassVar, Literal, Self

from . import arguments
from .answers import Closing, ConfidentialSpace, FoundRules, Provenance
from .arguments import Values, Versions, names
from .connection import Connection
from .credentials import Credentials, authorities_of, settings_for
from .encoding import Text, raw
from .entries import AsyncEntries
from .entry import Found, version_of
from .errors import Error, Incomplete
from .events import Change, Event
from .keys import File, Key
from .listing import PendingListing
from .native import Wait, wait_in_loop
from .proofs import Disclosed, Genesis, Page
from .proposals import Proposal
from .records import Entry, Moment, Space
from .streams import AsyncStream
from .written import Accepted, DryRun, Proposed, Written

if TYPE_CHECKING:
    from ._native import Call

Access = Literal["discover", "listed"]
Grouping = Literal["directory", "any"]

PUTS_IN_FLIGHT_MAX = 1024
"""`put_many` keeps this many puts in progress, which fills the requests and bounds the memory."""


class AsyncClient:
    """Like `Client`, with the same arguments and methods. A cancelled write may still execute."""

    _wait: ClassVar[Wait] = wait_in_loop

    def __init__(
        self,
        urls: str | Iterable[str] | None,
        genesis: Genesis | str,
        key: Key | None = None,
        *,
        timeout: float = 30.0,
        tls: ssl.SSLContext | None = None,
        credentials: Credentials | Iterable[Credentials] | File | None = None,
        access: Access | None = None,
        grouping: Grouping | None = None,
    ) -> None:
        self.key = key
        self._genesis = genesis if isinstance(genesis, Genesis) else None
        settings = settings_for(credentials) | {
            "members": None if urls is None else names(urls),
            "genesis": self._genesis and json.dumps(self._genesis.document),
            "chain": None if self._genesis else genesis,
            "seed": key and key._seed,
            "home": key and key._home,
            "timeout_ms": round(timeout * 1000),
            "access": access,
            "grouping": grouping == "any",
            "default_credentials": tls and authorities_of(tls),
        }
        self._connection = Connection(settings, type(self)._wait)

    @classmethod
    def connect(
        cls,
        urls: str | Iterable[str],
        genesis: Genesis,
        key: Key,
        *,
        timeout: float = 30.0,
        discover: bool = True,
        grouping: Grouping | None = None,
    ) -> Self:
        """Like `Client.connect`."""
        access: Access = "discover" if discover else "listed"
        return cls(urls, genesis, key, timeout=timeout, access=access, grouping=grouping)

    @property
    def genesis(self) -> Genesis:
        """The genesis document. If you gave a chain id, it is known only after `async with`."""
        if not self._genesis:
            raise Error("the genesis document has not been fetched yet, so use `async with`")
        return self._genesis

    async def __aenter__(self) -> Self:
        await self._fetch_genesis()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Ends the client's streams and releases its connections. A later call connects again."""
        self._connection.close()

    def entries(self) -> AsyncEntries:
        """Like `Client.entries`."""
        return AsyncEntries(self._connection)

    async def put(self, key: Text, value: Text, *, id: str | None = None) -> Written:
        """The same as `entries().write`."""
        return await self._write("write", key=key, value=value, id=id)

    async def put_many(
        self, entries: Mapping[Any, Text] | Iterable[tuple[Text, Text]]
    ) -> builtins.list[Written]:
        """Sets many keys at the same time. Each put succeeds or fails by itself, in any order.

        Returns the results in the order of `entries`. If any put fails, raises `Incomplete`.
        """
        pairs = entries.items() if isinstance(entries, Mapping) else entries
        unsent = deque((raw(key), raw(value)) for key, value in pairs)
        if len({key for key, _ in unsent}) < len(unsent):
            raise ValueError("a key is given twice, but the puts execute in any order")

        results: list[Written | Error] = []
        sent: deque[Call] = deque()
        try:
            while unsent or sent:
                while unsent and len(sent) < PUTS_IN_FLIGHT_MAX:
                    key, value = unsent.popleft()
                    sent.append(self._connection.start("write", key=key, value=value))
                try:
                    fields = await self._connection.complete(sent.popleft())
                    results.append(Written(self._connection, fields))
                except Error as error:
                    results.append(error)
        finally:
            for call in sent:
                call.cancel()

        written = [result for result in results if isinstance(result, Written)]
        if len(written) < len(results):
            raise Incomplete(results)
        return written

    async def delete(self, key: Text, *, id: str | None = None) -> Written:
        """The same as `entries().delete`."""
        return await self.entries().delete(key, id)

    async def forget(self, key: Text, *, id: str | None = None) -> Written:
        """The same as `entries().forget`."""
        return await self.entries().forget(key, id)

    async def cas(
        self, key: Text, old: Text | None, new: Text, *, id: str | None = None
    ) -> Written:
        """Sets `key` to `new` if its value is `old`. If `old` is None, the key must be absent."""
        return await self._write("cas", key=key, old=old, value=new, id=id)

    async def transact(
        self,
        changes: Values,
        *,
        if_value: Values | None = None,
        if_version: Versions | None = None,
        id: str | None = None,
    ) -> Written:
        """The same as `entries().transact`."""
        entries = self.entries()
        return await entries.transact(changes, if_value=if_value, if_version=if_version, id=id)

    async def dry_run(
        self, changes: Values, *, if_value: Values | None = None, if_version: Versions | None = None
    ) -> DryRun:
        """Asks the members whether a transaction would succeed now."""
        terms = arguments.transaction(changes, if_value, if_version)
        return DryRun(**await self._connection.call("dry_run", **terms))

    async def submit(self, operation: bytes, *, id: str | None = None) -> Written:
        """Signs and sends an operation in the binary encoding of the ledger's application."""
        return await self._write("submit", operation=operation, id=id)

    async def get(self, key: Text) -> Found:
        """Returns the current value of `key`. For a forgettable one, use `entries().read`."""
        found = await self._connection.call("get", key=key)
        return Found(found["value"], found["height"], found["proof"] and json.loads(found["proof"]))

    def list(self, prefix: Text = "", at: Moment | None = None) -> PendingListing[Entry]:
        """Like `Client.list`, for use with `await` or `async for`."""
        request = {"prefix": prefix, "at": arguments.moment(at), "with_proofs": True}
        return PendingListing(self._connection, "list", request, version_of)

    def history(self, key: Text) -> PendingListing[Entry]:
        """Like `Client.history`, for use with `await` or `async for`."""
        request = {"key": key, "with_proofs": True}
        return PendingListing(self._connection, "history", request, version_of)

    def changes(
        self, start: int | str = 0, end: int | None = None, *, prefix: Text = ""
    ) -> AsyncStream[Change, str]:
        """Like `Client.changes`."""
        request = {"from": start, "end": end, "prefix": prefix}
        return self._connection.follow("changes", request, Change._of)

    def events(
        self,
        start: int = 0,
        end: int | None = None,
        *,
        prefix: Text = "",
        signer: str | None = None,
        party: str | None = None,
    ) -> AsyncStream[Event, int]:
        """Like `Client.events`."""
        request = {"from": start, "end": end, "prefix": prefix, "signer": signer, "party": party}
        return self._connection.follow("events", request, Event._of)

    async def create_space(
        self,
        prefix: Text,
        writers: Iterable[str],
        *,
        mode: Literal["change", "grow", "once"] = "change",
        keep_versions: int = 0,
        keep_seconds: int = 0,
        forgettable: bool = False,
        rules: Mapping[str, str] | None = None,
        readers: Iterable[str] | None = None,
        hide_keys: bool = False,
        id: str | None = None,
    ) -> Written:
        """Creates a space that the signer owns.

        `rules` maps messages to expressions. With `readers`, the space is confidential, and the
        signer is a reader too.
        """
        return await self._write(
            "create_space",
            prefix=prefix,
            writers=names(writers),
            mode=mode,
            keep_versions=keep_versions,
            keep_seconds=keep_seconds,
            forgettable=forgettable,
            rules=None if rules is None else arguments.rule_set(rules),
            readers=None if readers is None else names(readers),
            hide_keys=hide_keys,
            id=id,
        )

    async def spaces(self, prefix: Text = "") -> builtins.list[Space]:
        """Returns the spaces that overlap `prefix`."""
        return await self._query("spaces", prefix)

    async def closings(self, prefix: Text = "") -> builtins.list[Closing]:
        """Returns the closed prefixes that overlap `prefix`."""
        return await self._query("closings", prefix)

    async def rules(self, prefix: Text, at: Moment | None = None) -> FoundRules:
        """Returns the rules that the space with exactly this prefix has, or had at a moment."""
        found: list[FoundRules] = await self._query("rules", prefix, at=arguments.moment(at))
        return found[0]

    async def set_rules(
        self,
        prefix: Text,
        rules: Mapping[str, str],
        *,
        replaces: int | None = None,
        id: str | None = None,
    ) -> Written:
        """Replaces all rules of a space, if its rule set still has the number `replaces`."""
        listed = arguments.rule_set(rules)
        return await self._write("set_rules", prefix=prefix, rules=listed, replaces=replaces, id=id)

    async def provenance(self, key: Text, version: int | None = None) -> Provenance | None:
        """Returns one stored version of `key` with its signers and rules, if there is one."""
        return next(iter(await self._query("provenance", key, version=version)), None)

    async def propose(
        self,
        parties: Iterable[str],
        changes: Values,
        *,
        if_value: Values | None = None,
        if_version: Versions | None = None,
        lifetime: timedelta = timedelta(days=7),
        title: str | None = None,
        id: str | None = None,
    ) -> Proposed:
        """Records a transaction for `parties` to accept. The proposer counts as having accepted."""
        proposed = await self._connection.call(
            "propose",
            parties=names(parties),
            **arguments.transaction(changes, if_value, if_version),
            seconds=int(lifetime.total_seconds()),
            title=title,
            id=id,
            with_receipt=True,
        )
        return Proposed(self._connection, proposed)

    async def accept(self, agreement: str, *, id: str | None = None) -> Accepted:
        """Accepts an agreement. Raises `ConfidentialError` if its terms do not decrypt."""
        accepted = await self._connection.call("accept", agreement=agreement, id=id)
        return Accepted(self._connection, accepted)

    async def accept_update(self, agreement: str, *, id: str | None = None) -> Accepted:
        """Like `accept`, but also accepts an agreement that has an `update`.

        It is a separate method so that a program which checks only `transaction` accepts no update.
        """
        accepted = await self._connection.call(
            "accept", agreement=agreement, id=id, allows_update=True
        )
        return Accepted(self._connection, accepted)

    async def reject(self, agreement: str, *, id: str | None = None) -> Written:
        """Closes an open agreement, as one of its parties or as its proposer."""
        return await self._write("reject", agreement=agreement, id=id)

    async def agreement(self, agreement: str) -> Proposal | None:
        """Returns the agreement with this id, or None if the ledger has none."""
        found = await self._connection.call("agreement", agreement=agreement)
        return Proposal._of(found) if found else None

    async def agreements(self, member: str) -> builtins.list[Proposal]:
        """Returns the open agreements in which a member or one of its clients takes part."""
        return [*map(Proposal._of, await self._connection.call("agreements", member=member))]

    async def announce_reading_key(self) -> None:
        """Publishes this key's reading key, if it has none yet, so that it can become a reader."""
        await self._connection.call("announce_reading_key")

    async def confidential_space(self, key: Text) -> ConfidentialSpace | None:
        """Returns the readers and the epoch of the confidential space that contains `key`."""
        return next(iter(await self._query("confidential", key)), None)

    async def change_readers(
        self,
        prefix: Text,
        *,
        add: Iterable[str] = (),
        remove: Iterable[str] = (),
        from_now: bool = False,
        new_epoch: bool = False,
    ) -> Written:
        """Adds and removes readers. With `from_now`, a new reader cannot read earlier values."""
        return await self._write(
            "change_readers",
            prefix=prefix,
            add=names(add),
            remove=names(remove),
            from_now=from_now,
            new_epoch=new_epoch,
        )

    async def trust_space(self, prefix: Text) -> None:
        """Accepts a confidential space as it is now, after the error `changed`."""
        await self._connection.call("trust_space", prefix=prefix)

    async def disclose(self, key: Text, version: int | None = None) -> Disclosed:
        """Returns one version of a confidential value, with a `file` that shows it to anyone."""
        disclosed = await self._connection.call("disclose", key=key, version=version)
        return (await self._fetch_genesis()).check_disclosure(disclosed["file"])

    async def _fetch_genesis(self) -> Genesis:
        if not self._genesis:
            self._genesis = Genesis(json.loads((await self._connection.call("connect"))["genesis"]))
        return self._genesis

    async def _write(self, method: str, **request: object) -> Written:
        return Written(self._connection, await self._connection.call(method, **request))

    async def _query(self, name: str, key: Text, **options: object) -> builtins.list[Any]:
        """Returns the items of all pages. The verifier reads them from the proofs."""
        genesis = await self._fetch_genesis()
        items: list[Any] = []
        request = options | {"name": name, "key": key}
        while True:
            answer = await self._connection.call("query", **request)
            page = genesis.check(answer["proof"])
            assert isinstance(page, Page)
            items += page.items
            if not answer["next"]:
                return items
            request = {"next": answer["next"]}
