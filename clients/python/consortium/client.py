"""The client that writes to a ledger, reads from it and follows its events.

The client trusts only the genesis document. It takes every result from a verified proof, and checks
that the proof answers the request that was made. A write is signed once and the same bytes are sent
on every retry, to any member, so that it never executes twice.
"""

import os
import re
import secrets
import ssl
import threading
import time
import weakref
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from statistics import median_low
from typing import Any, Generic, Self, TypeVar, cast
from urllib.parse import urlencode

from .agreement import agreed, forgettable_modes, is_absent
from .cancellation import sleep
from .credentials import Credentials, File
from .encoding import Text, decode, part, raw, u
from .errors import AccessError, Error, Forgotten, Refused, Rejected, Unreachable, need
from .event_proofs import Event as Event
from .events import Events
from .keys import Key
from .member import Member
from .members import PAUSE, Members
from .operations import STAND_IN, plain_keys
from .proofs import Genesis, Json, Page, Result, Value, read_group
from .reads import Read
from .records import MODES, Difference, Entry, Item, Moment, Query, Space, stand_in

T = TypeVar("T", bound=Item)
Proved = TypeVar("Proved", Value, Page[Item])

EXPIRY_BLOCKS = 5000
FORGETTABLE_BYTES_MAX = 128 << 10
PUT_OVERHEAD_BYTES = 9
"""The bytes that a put needs in addition to its key and value: a tag and two lengths."""


class Client:
    """A client for the ledger whose members listen at `urls`.

    `genesis` is the genesis document, or its digest in hex (the chain id), in which case the client
    fetches the document from a member. Without a `key`, the client can only read. A call raises
    `Unreachable` if too few members respond within `timeout` seconds, and a write raises `Rejected`
    if its result code is not 0. Several threads may share one client.

    `credentials` are the members' `Credentials`, or the path of a credentials file. If `urls` is
    None, they also list the members. `tls` applies to members without their own CA or certificate.
    """

    def __init__(
        self,
        urls: str | Iterable[str] | None,
        genesis: Genesis | str,
        key: Key | None = None,
        *,
        timeout: float = 30.0,
        tls: ssl.SSLContext | None = None,
        credentials: Credentials | Iterable[Credentials] | File = (),
    ) -> None:
        self._configure(urls, key, timeout, tls, credentials)
        self.genesis = genesis if isinstance(genesis, Genesis) else self._fetch(genesis)

    def _configure(
        self,
        urls: str | Iterable[str] | None,
        key: Key | None,
        timeout: float,
        tls: ssl.SSLContext | None,
        credentials: Credentials | Iterable[Credentials] | File,
    ) -> None:
        """The part of the constructor that uses no network, which `AsyncClient` shares."""
        if isinstance(credentials, str | os.PathLike):
            credentials = Credentials.load(credentials)
        elif isinstance(credentials, Credentials):
            credentials = [credentials]
        urls = [urls] if isinstance(urls, str) else urls
        self._members, self.key = Members(urls, timeout, tls, credentials), key
        self._streams: weakref.WeakSet[Events] = weakref.WeakSet()
        # The greatest height that this client has verified. No read returns an older state.
        self._seen = 0
        # Whether the members have said that the credentials may not read every key.
        self._is_scoped = False
        self._lock = threading.RLock()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the client's event streams and idle connections. A later call reconnects."""
        with self._lock:
            streams = [*self._streams]
        for stream in streams:
            stream.close()
        for member in self._members.order:
            member.connections.close()

    def _saw(self, height: int) -> int:
        """Records that the ledger has reached `height`, and returns the greatest such height."""
        with self._lock:
            self._seen = max(self._seen, height)
            return self._seen

    def _fetch(self, chain: str) -> Genesis:
        if not re.fullmatch("[0-9a-fA-F]{64}", chain):
            raise ValueError("genesis must be Genesis.load(FILE) or a chain id of 64 hex digits")

        def fetch(member: Member, seconds: float) -> Genesis:
            genesis = Genesis(member.ask("/v1/genesis", seconds))
            theirs = genesis.chain.hex()
            need(
                theirs == chain.lower(), f"the member serves another ledger, with chain id {theirs}"
            )
            return genesis

        return self._members.ask(fetch)[0]

    # --- Writes. With an `id`, a write executes once, even if several processes repeat it. ---

    def put(self, key: Text, value: Text, *, id: str | None = None) -> Result:
        """Sets `key` to `value`."""
        return self.submit(b"\1" + part(key) + part(value), id=id)

    def delete(self, key: Text, *, id: str | None = None) -> Result:
        """Deletes `key`. Raises `Rejected` with the code `absent` if it has no value."""
        return self.submit(b"\3" + part(key), id=id)

    def cas(self, key: Text, old: Text | None, new: Text, *, id: str | None = None) -> Result:
        """Sets `key` to `new` if its value is `old`. If `old` is None, the key must be absent."""
        operation = b"\4" + part(key) + some(old, part) + part(new)
        return self.submit(operation, id=id)

    def transact(
        self,
        changes: Mapping[Any, Text | None],
        *,
        if_value: Mapping[Any, Text | None] | None = None,
        if_version: Mapping[Any, int] | None = None,
        id: str | None = None,
    ) -> Result:
        """Applies all `changes` atomically if every condition is met, and otherwise none.

        A value of None deletes the key in `changes`, and requires it to be absent in `if_value`.
        """
        conditions = [part(key) + some(it, part) for key, it in (if_value or {}).items()]
        conditions += [part(key) + b"\2" + u(64, it) for key, it in (if_version or {}).items()]
        writes = [part(key) + some(value, part) for key, value in changes.items()]
        lists = (u(16, len(each)) + b"".join(each) for each in (conditions, writes))
        return self.submit(b"\x10" + b"".join(lists), id=id)

    def create_space(
        self,
        prefix: Text,
        writers: Iterable[str],
        *,
        mode: str = "change",
        keep_versions: int = 0,
        keep_seconds: int = 0,
        forgettable: bool = False,
        id: str | None = None,
    ) -> Result:
        """Creates a space that the signer owns. `mode` is `change`, `grow` or `once`."""
        rules = names(writers) + mode_of(mode) + u(32, keep_versions, keep_seconds)
        return self.submit(b"\x11" + part(prefix) + rules + u(8, forgettable), id=id)

    def change_space(
        self,
        prefix: Text,
        *,
        owner: str | None = None,
        add_writers: Iterable[str] = (),
        remove_writers: Iterable[str] = (),
        mode: str | None = None,
        keep_versions: int | None = None,
        keep_seconds: int | None = None,
        id: str | None = None,
    ) -> Result:
        """Changes the given rules of a space. Loosening a rule is rejected with `needs_vote`."""
        change = (
            some(owner, part) + names(add_writers) + names(remove_writers) + some(mode, mode_of)
        )
        change += b"".join(some(it, lambda n: u(32, n)) for it in (keep_versions, keep_seconds))
        return self.submit(b"\x12" + part(prefix) + change, id=id)

    def put_forgettable(self, key: Text, value: Text, *, id: str | None = None) -> Result:
        """Stores a stand-in (a salted digest) in the ledger, and then sends members the value.

        If the call is interrupted, repeat it. With the same `id`, it executes only once. In a
        `once` space, a repeat without an id raises `Rejected`, but still delivers the value.
        """
        key, value, signer = raw(key), raw(value), self._own_key()
        if len(value) > FORGETTABLE_BYTES_MAX:
            most = f"a forgettable value has at most {FORGETTABLE_BYTES_MAX} bytes"
            raise Refused(413, "too_large", f"{most}, not {len(value)}; nothing was sent")
        self._present()
        modes = self._forgettable_modes([key])
        if not modes:
            raise Error(f"{key!r} is in no forgettable space, so write it with put")
        # A repeated call must arrive at the same stand-in if the ledger will not accept a second.
        is_once = "once" in modes.values()
        salt_id, salt = "" if is_once else id, secrets.token_bytes(32)
        if salt_id is not None:
            salt = signer.derive_salt(self.genesis.chain, salt_id, key, value)
        held = stand_in(key, salt, value)
        try:
            result = self.put(key, held, id=id)
        except Rejected as error:
            # The first attempt may have stored the stand-in and stopped before the delivery.
            if is_once and error.code == "fixed" and self._is_wanted(key, held):
                self._deliver(key, salt, value)
            raise
        self._deliver(key, salt, value)
        return result

    def _deliver(self, key: bytes, salt: bytes, value: bytes) -> None:
        """Sends a forgettable value to all members, and requires that f + 1 of them store it."""
        path, listed = f"/v1/forgettable?encoding=hex&key={key.hex()}", len(self._members.order)

        def give(member: Member, seconds: float) -> Json:
            return member.ask(path, seconds, "PUT", salt + value)

        try:
            self._members.ask(give, listed, self._members.convincing(self.genesis.seats))
        except AccessError as error:
            what = "the digest is in the ledger, but too few members have the value"
            raise Unreachable(f"{what}; repeat the call ({error})") from error
        except (Refused, Unreachable):
            if self._is_wanted(key, stand_in(key, salt, value)):
                raise

    def _is_wanted(self, key: bytes, held: bytes) -> bool:
        """Returns False if the version with this stand-in is forgotten or not in the history."""
        try:
            page = self.history(key, limit=1000).first
        except AccessError as error:
            # A narrow scope shows at most the current value.
            return error.code != "proof_withheld" or self.get(key).value == held
        found = next((entry for entry in page.items if entry.value == held), None)
        return found.state == "present" if found else page.next is not None

    def _keep_out_plain_values(self, operation: bytes) -> None:
        """Raises if `operation` has a plain value for a forgettable space.

        The ledger would reject it too, but only after storing it in a block.
        """
        for prefix in self._forgettable_modes(plain_keys(operation)):
            advice = "use put_forgettable; nothing was sent"
            raise Error(f"the space {prefix!r} is forgettable: {advice}")

    def _forgettable_modes(self, keys: Sequence[bytes]) -> dict[bytes, str]:
        """Returns the mode of each forgettable space that contains any of `keys`, by prefix.

        Call `_present` first, because a proof from before a space was created is valid too. The
        result is never cached, because a space can be removed and created again with other rules.
        """
        if not keys or self.genesis.parameters["application"] != "records":
            return {}
        shared, last = min(keys), max(keys)
        while not last.startswith(shared):
            shared = shared[:-1]
        if not self._is_scoped:
            try:
                spaces = (it for it in self.spaces(shared, limit=1000) if it.forgettable)
                ours = (it for it in spaces if any(key.startswith(it.prefix) for key in keys))
                return {it.prefix: it.mode for it in ours}
            except AccessError as error:
                if error.code != "proof_withheld":
                    raise
        needed = self._members.convincing(self.genesis.seats)
        return agreed(self._members, needed, self._seen, forgettable_modes(shared, keys))[0]

    def _own_key(self) -> Key:
        if self.key is None:
            raise Error("this client cannot write without a key: pass key=Key.named(NAME)")
        return self.key

    def forget(self, key: Text, *, id: str | None = None) -> Result:
        """Erases all past and current values of a key in a forgettable space (owner only)."""
        return self.submit(b"\x13" + part(key), id=id)

    def submit(self, operation: bytes, *, id: str | None = None) -> Result:
        """Signs and sends an operation in the binary encoding of the ledger's application."""
        return self._send(self.sign(operation, id=id))

    def sign(self, operation: bytes, *, id: str | None = None) -> bytes:
        """Returns a signed transaction for `send`. It expires after at most 5,000 blocks."""
        operation = raw(operation)
        key, most = self._own_key(), self.genesis.parameters["transaction_bytes_max"]
        if len(operation) > most:
            why = (
                f"the operation has {len(operation)} bytes, but this ledger accepts at most {most}"
            )
            room = f"the key and value of a put can have {most - PUT_OVERHEAD_BYTES} together"
            raise Refused(413, "too_large", f"{why} ({room}); nothing was sent")
        present = self._present()
        self._keep_out_plain_values(operation)
        ahead = min(EXPIRY_BLOCKS, max(self.genesis.parameters["expiry_blocks_max"] * 9 // 10, 1))
        return key.sign(self.genesis.chain, operation, present, ahead, id)

    def _present(self) -> int:
        """Returns the current height, in a way that faulty members can neither raise nor lower.

        If the application proves its state, no later read returns a state older than this height.
        """
        members, named = self._members, len(self._members.order)
        faulty = members.faults(self.genesis.seats)

        def prove(member: Member, seconds: float) -> int:
            told = member.ask("/v1/kv/00?certified=true&encoding=hex", seconds)
            return self.genesis.check(told["proof"]).height

        def tell(member: Member, seconds: float) -> int:
            return int(member.status(self.genesis.chain, seconds)["height"])

        has_keys = self.genesis.parameters["application"] in ("kv", "records")
        if has_keys and not self._is_scoped:
            # No member can prove a future block, and one of f + 1 proves its newest honestly.
            wanted = min(faulty + 1, named)
            try:
                return self._saw(max(members.ask(prove, wanted, wanted)))
            except AccessError as error:
                if error.code != "forbidden" or not any(it.has_credentials for it in members.order):
                    raise
                if len(error.causes) < wanted:
                    # Those may all be faulty, so give up on proofs only if nobody has one.
                    with suppress(AccessError):
                        return self._saw(max(members.ask(prove, wanted)))
        # The median of 2f + 1 heights lies between the heights of two correct members.
        wanted = min(2 * faulty + 1, named)
        height = median_low(members.ask(tell, wanted, wanted))
        self._is_scoped = has_keys
        # With fewer members, one of them could raise the floor of all later reads for good.
        return (
            self._saw(height) if has_keys and wanted > 2 * faulty > 0 else max(height, self._seen)
        )

    def send(self, signed: bytes) -> Result:
        """Sends a transaction from `sign` and verifies its result. Sending it again is safe."""
        [(_, _, operation)] = read_group(signed[40:-64])
        if plain_keys(operation):
            try:
                # A forgettable space may have been created since these bytes were signed.
                self._present()
                self._keep_out_plain_values(operation)
            except (AccessError, Unreachable) as error:
                error.signed = signed
                raise
        return self._send(signed)

    def _send(self, signed: bytes) -> Result:
        [(sequence, _, operation)] = read_group(signed[40:-64])
        client = signed[:32].hex()
        # The number of times that a member accepted the transaction, or may have.
        deliveries = 0

        def submit(member: Member, seconds: float) -> Result:
            nonlocal deliveries
            path = (
                f"/v1/transactions?wait=durable&timeout_ms={min(int(seconds * 1000) + 1, 120_000)}"
            )
            deliveries += 1
            try:
                member.ask(path, seconds, "POST", signed)
            except (AccessError, ConnectionRefusedError):
                deliveries -= 1
                raise
            told = member.ask(f"/v1/transactions/{client}/{sequence}?proof=true", seconds)
            result = self.genesis.check(told["proof"])
            is_ours = isinstance(result, Result) and result.client == client
            result = cast(Result, result)
            need(is_ours and result.sequence == sequence, "the proof is about something else")
            need(result.operation == operation, "the proof is for another operation")
            return result

        try:
            [result] = self._members.ask(submit)
        except AccessError as error:
            error.signed = signed
            if not deliveries:
                raise
            unknown = Unreachable(f"the write may have executed, but has no proof yet ({error})")
            unknown.signed = signed
            raise unknown from error
        except Unreachable as error:
            error.signed = signed
            raise
        self._saw(result.height)
        if result.code != 0:
            raise Rejected(result)
        return result

    # --- Reads ---

    def get(self, key: Text) -> Value:
        """Returns the current value of `key`. Its `value` is None if the key is absent."""
        key = raw(key)

        def check(shown: object) -> Value:
            need(isinstance(shown, Value) and shown.key == key, "the proof is about something else")
            return cast(Value, shown)

        members, deadline = self._members, time.monotonic() + self._members.timeout
        while True:
            try:
                path = f"/v1/kv/{key.hex()}?certified=true&encoding=hex"
                return self._read(path, check, None, may_be_absent=True)
            except AccessError as error:
                if error.code != "proof_withheld" or time.monotonic() > deadline:
                    raise
            needed = members.convincing(self.genesis.seats)
            absent, height = agreed(members, needed, self._seen, is_absent(key))
            if needed > members.faults(self.genesis.seats) > 0:
                self._saw(height)
            if absent:
                return Value(key, None, height, datetime.now(UTC), {})
            # The key has just been written, so it will have a proof in a moment.
            sleep(PAUSE)

    def entry(self, key: Text, at: Moment | None = None) -> Entry | None:
        """Returns the version of `key` at the moment `at`, or now, with its time and signer.

        Returns None if the key had never been written by then.
        """
        return next(iter(Listing[Entry](self, Query("record", raw(key), at=at))), None)

    def get_forgettable(self, key: Text, at: Moment | None = None) -> bytes | None:
        """Returns the forgettable value of `key`. Raises `Forgotten` if it has been erased."""
        entry = self.entry(key, at)
        return self.reveal(entry) if entry else None

    def reveal(self, entry: Entry) -> bytes | None:
        """Like `get_forgettable`, but for an entry that `list` or `history` returned."""
        if entry.state == "forgotten":
            raise Forgotten(f"version {entry.version} of {entry.key!r} was forgotten")
        if entry.state == "not_kept":
            raise Error(f"that version of {entry.key!r} is no longer retained")
        if entry.value is None:
            return None
        found = STAND_IN.fullmatch(entry.value)
        if not found:
            raise Error(f"{entry.key!r} has an ordinary value, so read it with get")
        path = f"/v1/forgettable?encoding=hex&key={entry.key.hex()}&digest={found[1].decode()}"

        def fetch(member: Member, seconds: float) -> bytes:
            told = member.ask(path, seconds)
            value, salt = decode(told["value"], told["encoding"]), bytes.fromhex(told["salt"])
            is_it = len(salt) == 32 and stand_in(entry.key, salt, value) == entry.value
            need(is_it, "the member sent another value than the one that the ledger refers to")
            return value

        try:
            return self._members.ask(fetch)[0]
        except Refused as error:
            raise Forgotten(str(error)) if error.code == "forgotten" else error from None

    def list(
        self, prefix: Text = "", at: Moment | None = None, limit: int = 100
    ) -> "Listing[Entry]":
        """Returns the entries under `prefix` in key order. `limit` is the size of one page."""
        return Listing(self, Query("list", raw(prefix), None, limit, at))

    def history(self, key: Text, limit: int = 100) -> "Listing[Entry]":
        """Returns the retained versions of `key`, newest first."""
        return Listing(self, Query("history", raw(key), None, limit))

    def diff(
        self, since: Moment, until: Moment | None = None, prefix: Text = "", limit: int = 100
    ) -> "Listing[Difference]":
        """Returns the keys under `prefix` that changed between `since` and `until`."""
        return Listing(self, Query("diff", raw(prefix), None, limit, until, since))

    def spaces(self, prefix: Text = "", limit: int = 100) -> "Listing[Space]":
        """Returns the spaces that overlap `prefix`."""
        return Listing(self, Query("spaces", raw(prefix), None, limit))

    def page(self, query: Query, state: int | None = None) -> Page[Item]:
        """Returns one page of results, from the newest state or the one at height `state`."""
        asked = query.to_bytes()
        parameters = query.parameters() | ({} if state is None else {"state": state})

        def check(shown: object) -> Page[Item]:
            page = cast(Page[Item], shown)
            need(
                isinstance(shown, Page) and page.query.to_bytes() == asked,
                "the proof is for another query",
            )
            need(state in (None, page.height), "the page is from another state")
            return page

        return self._read(f"/v1/{query.name}?certified=true&{urlencode(parameters)}", check, state)

    def _read(
        self,
        path: str,
        check: Callable[[object], Proved],
        state: int | None,
        may_be_absent: bool = False,
    ) -> Proved:
        def prove(member: Member, seconds: float) -> Proved:
            return check(self.genesis.check(member.ask(path, seconds).get("proof", {})))

        if state is None:
            newest = Read(self._members, self.genesis, prove, self._seen, may_be_absent).newest()
        else:
            # The height is fixed, so one valid proof is enough.
            [newest] = self._members.ask(prove, is_read=True)
        self._saw(newest.height)
        return newest

    def events(
        self,
        start: int = 0,
        end: int | None = None,
        *,
        prefix: Text = "",
        signer: str | None = None,
    ) -> "Events":
        """Follows the executed transactions from sequence `start` up to, but excluding, `end`."""
        stream = Events(self._members, self.genesis, start, end, raw(prefix), signer)
        with self._lock:
            self._streams.add(stream)
        return stream


class Listing(Generic[T]):
    """The results of a query. Pages are fetched on demand, and all show the same state."""

    def __init__(self, client: Client, query: Query) -> None:
        self._client, self.first = client, cast(Page[T], client.page(query))
        self.height = self.first.height
        self.event = self.first.event
        """The first event after this state. Follow from here to keep a copy up to date."""

    def __iter__(self) -> Iterator[T]:
        return (item for page in self.pages() for item in page.items)

    def pages(self) -> Iterator[Page[T]]:
        """Yields the pages, each with its proof."""
        page = self.first
        yield page
        while page.next is not None:
            query = replace(page.query, start=page.next)
            try:
                page = cast(Page[T], self._client.page(query, page.height))
            except (Refused, Unreachable):
                # No member retains that state any more, so read it from a later state's history.
                is_ahead = isinstance(query.at, datetime) and query.at > self.first.time
                if query.name in ("list", "diff") and (query.at is None or is_ahead):
                    query = replace(query, at=self.height)
                page = cast(Page[T], self._client.page(query))
            yield page


def some(value: Any, write: Callable[[Any], bytes]) -> bytes:
    """Encodes an optional value as a flag byte, followed by the value if there is one."""
    return b"\0" if value is None else b"\1" + write(value)


def names(who: Iterable[str]) -> bytes:
    each = sorted({who} if isinstance(who, str) else set(who))
    return u(8, len(each)) + b"".join(map(part, each))


def mode_of(mode: str) -> bytes:
    if mode not in MODES:
        raise ValueError(f"mode must be one of {', '.join(MODES)}")
    return u(8, MODES.index(mode))
