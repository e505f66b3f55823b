"""Writes, reads and events of one ledger.

Results and what is read come out of proofs that were checked, and are of what was asked. The same
signed bytes are sent again, to any member, so nothing executes twice. Events are a member's word.
"""

import json
import re
import secrets
import ssl
import time
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from statistics import median_low
from typing import Any, Generic, Self, TypeVar, cast
from urllib.parse import urlencode

from .encoding import Text, part, raw, u
from .errors import Error, Forgotten, ProofError, Refused, Rejected, Unreachable, need
from .keys import Key
from .members import FAILURES, PAUSE, Member, Members, read, refusal
from .proofs import Genesis, Json, Page, Result, Value, faults, read_group
from .records import MODES, Difference, Entry, Item, Moment, Query, Space, stand_in

T = TypeVar("T", bound=Item)
Proved = TypeVar("Proved", Value, Page[Item])
Pairs = Iterable[tuple[Text, Text | None]]

STAND_IN = re.compile(b"forgettable:([0-9a-f]{64})")
EXPIRY_BLOCKS = 5000
EVENT_BYTES_MAX = 8 << 20
PASSED_MAX = 1 << 20
"""Events that one message passes over, at most: they are of one block."""
SILENCE = 12.0
"""Seconds after which a stream is dead: members show a sign of life every ten."""


class Client:
    """A ledger, asked at the members whose `urls` are given.

    `genesis` is its document, or that document's digest in hex: then members are asked for it.
    Without a `key` it only reads. A call that no member answers for `timeout` seconds raises
    `Unreachable`. A write whose code is not 0 raises `Rejected`. Threads may share a client.
    """

    def __init__(
        self,
        urls: str | Iterable[str],
        genesis: Genesis | str,
        key: Key | None = None,
        *,
        timeout: float = 30.0,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        self._members = Members([urls] if isinstance(urls, str) else urls, timeout, tls)
        self.genesis = genesis if isinstance(genesis, Genesis) else self._fetch(genesis)
        self.key = key
        # The highest height that was proved to this client: no read goes back behind it.
        self._seen = 0
        # Whether each space that was met is forgettable: no space ends, and that never changes.
        self._spaces: dict[bytes, bool] = {}

    def _fetch(self, chain: str) -> Genesis:
        if not re.fullmatch("[0-9a-fA-F]{64}", chain):
            raise ValueError("genesis is Genesis.load(FILE), or a digest of 64 hex digits")

        def fetch(member: Member, seconds: float) -> Genesis:
            genesis = Genesis(member.ask("/v1/genesis", seconds))
            need(genesis.chain.hex() == chain.lower(), f"it serves chain {genesis.chain.hex()}")
            return genesis

        return self._members.ask(fetch)[0]

    # --- Writes. With an `id` one executes once, whichever process of this home makes the call. ---

    def put(self, key: Text, value: Text, *, id: str | None = None) -> Result:
        return self._write(b"\1" + part(key) + part(value), [(key, value)], id)

    def delete(self, key: Text, *, id: str | None = None) -> Result:
        return self.submit(b"\3" + part(key), id=id)

    def cas(self, key: Text, old: Text | None, new: Text, *, id: str | None = None) -> Result:
        """Sets `key` to `new` where it holds `old`; None stands for absent."""
        operation = b"\4" + part(key) + some(old, part) + part(new)
        return self._write(operation, [(key, old), (key, new)], id)

    def transact(
        self,
        changes: Mapping[Any, Text | None],
        *,
        if_value: Mapping[Any, Text | None] | None = None,
        if_version: Mapping[Any, int] | None = None,
        id: str | None = None,
    ) -> Result:
        """Makes all `changes` or none; as a value None deletes a key, or wants it absent."""
        conditions = [part(key) + some(it, part) for key, it in (if_value or {}).items()]
        conditions += [part(key) + b"\2" + u(64, it) for key, it in (if_version or {}).items()]
        writes = [part(key) + some(value, part) for key, value in changes.items()]
        lists = (u(16, len(each)) + b"".join(each) for each in (conditions, writes))
        pairs = [*changes.items(), *(if_value or {}).items()]
        return self._write(b"\x10" + b"".join(lists), pairs, id)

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
        """Makes a space that this key's name owns; `mode` is `change`, `grow` or `once`."""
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
        """Changes what is named; what loosens the space is rejected with `needs_vote`."""
        change = (
            some(owner, part) + names(add_writers) + names(remove_writers) + some(mode, mode_of)
        )
        change += b"".join(some(it, lambda n: u(32, n)) for it in (keep_versions, keep_seconds))
        return self.submit(b"\x12" + part(prefix) + change, id=id)

    def put_forgettable(self, key: Text, value: Text) -> Result:
        """Puts a salted digest, then gives the value to the members. After an error, put again."""
        key, value, salt = raw(key), raw(value), secrets.token_bytes(32)
        self._present()
        if not self._forgettable([key]):
            raise Error(f"{key!r} is in no forgettable space: put it")
        result = self.put(key, stand_in(key, salt, value))
        path = f"/v1/forgettable?encoding=hex&key={key.hex()}"
        members = self._members

        def give(member: Member, seconds: float) -> Json:
            return member.ask(path, seconds, "PUT", salt + value)

        members.ask(give, len(members.order), members.one_correct)
        return result

    def _write(self, operation: bytes, pairs: Pairs, id: str | None) -> Result:
        return self.send(self._sign(operation, pairs, id))

    def _keep_out(self, pairs: Pairs) -> None:
        """A forgettable space rejects a plain value, but by then that stands in a block."""
        plain = [
            raw(key) for key, it in pairs if it is not None and not STAND_IN.fullmatch(raw(it))
        ]
        for key in self._forgettable(plain):
            raise Error(f"{key!r} is in a forgettable space: use put_forgettable; nothing was sent")

    def _forgettable(self, keys: Sequence[bytes]) -> Sequence[bytes]:
        """Those of `keys` that are in a forgettable space.

        Call `_present` first: a proof from before a space was made is a true one too.
        """
        known = self._spaces
        unknown = [key for key in keys if not key.startswith(tuple(known))]
        if unknown and self.genesis.parameters["application"] == "records":
            shared, last = min(unknown), max(unknown)
            while not last.startswith(shared):
                shared = shared[:-1]
            found = self.spaces(shared, limit=1000)
            self._spaces = known = known | {it.prefix: it.forgettable for it in found}
        forgettable = tuple(prefix for prefix, is_it in known.items() if is_it)
        return [key for key in keys if key.startswith(forgettable)]

    def forget(self, key: Text, *, id: str | None = None) -> Result:
        """Has every value erased that `key` has held so far; the space's owner may."""
        return self.submit(b"\x13" + part(key), id=id)

    def submit(self, operation: bytes, *, id: str | None = None) -> Result:
        """Any operation, in the encoding of the ledger's application."""
        return self.send(self.sign(operation, id=id))

    def sign(self, operation: bytes, *, id: str | None = None) -> bytes:
        """The bytes for `send`, which hold for some thousand blocks."""
        return self._sign(operation, (), id)

    def _sign(self, operation: bytes, pairs: Pairs, id: str | None) -> bytes:
        if self.key is None:
            raise Error("this client has no key: pass Key.named(NAME)")
        present = self._present()
        self._keep_out(pairs)
        ahead = min(EXPIRY_BLOCKS, max(self.genesis.parameters["expiry_blocks_max"] * 9 // 10, 1))
        return self.key.sign(self.genesis.chain, operation, present, ahead, id)

    def _present(self) -> int:
        """A height that faulty members can neither raise nor lower.

        Where the application proves its state, no later read is of an older one.
        """
        members, named = self._members, len(self._members.order)
        faulty = faults(max(self.genesis.seats, named))

        def prove(member: Member, seconds: float) -> int:
            told = member.ask("/v1/kv/00?certified=true&encoding=hex", seconds)
            return self.genesis.check(told["proof"]).height

        def tell(member: Member, seconds: float) -> int:
            status = member.ask("/v1/status", seconds)
            need(status["chain"] == self.genesis.chain.hex(), f"it serves chain {status['chain']}")
            return int(status["height"])

        if self.genesis.parameters["application"] in ("kv", "records"):
            # Any proof will do: none is of a block to come, and a correct member gives its newest.
            wanted = min(faulty + 1, named)
            proved = max(members.ask(prove, wanted, wanted))
            self._seen = max(self._seen, proved)
            return self._seen
        # The middle one of 2f + 1 is between the words of two correct members.
        wanted = min(2 * faulty + 1, named)
        return max(median_low(members.ask(tell, wanted, wanted)), self._seen)

    def send(self, signed: bytes) -> Result:
        """Has what `sign` gave executed once, however often it is sent, and proves the result."""
        [(sequence, _, operation)] = read_group(signed[40:-64])
        client = signed[:32].hex()

        def submit(member: Member, seconds: float) -> Result:
            path = (
                f"/v1/transactions?wait=durable&timeout_ms={min(int(seconds * 1000) + 1, 120_000)}"
            )
            member.ask(path, seconds, "POST", signed)
            told = member.ask(f"/v1/transactions/{client}/{sequence}?proof=true", seconds)
            result = self.genesis.check(told["proof"])
            is_ours = isinstance(result, Result) and result.client == client
            result = cast(Result, result)
            need(is_ours and result.sequence == sequence, "a proof of something else")
            need(result.operation == operation, "a proof of another operation")
            return result

        try:
            [result] = self._members.ask(submit)
        except Unreachable as error:
            error.signed = signed
            raise
        self._seen = max(self._seen, result.height)
        if result.code != 0:
            raise Rejected(result)
        return result

    # --- Reads ---

    def get(self, key: Text) -> Value:
        """What `key` holds; the `value` is None where it is proved absent."""
        key = raw(key)

        def check(shown: object) -> Value:
            need(isinstance(shown, Value) and shown.key == key, "a proof of something else")
            return cast(Value, shown)

        return self._read(f"/v1/kv/{key.hex()}?certified=true&encoding=hex", check, None)

    def entry(self, key: Text, at: Moment | None = None) -> Entry | None:
        """What `key` holds or held, with version, time and signer; None before its first."""
        return next(iter(Listing[Entry](self, Query("record", raw(key), at=at))), None)

    def get_forgettable(self, key: Text, at: Moment | None = None) -> bytes | None:
        """The value behind the salted digest that `key` holds or held. Raises `Forgotten`."""
        entry = self.entry(key, at)
        return self.reveal(entry) if entry else None

    def reveal(self, entry: Entry) -> bytes | None:
        """As `get_forgettable`, of an entry from a list or a history."""
        if entry.state == "forgotten":
            raise Forgotten(f"version {entry.version} of {entry.key!r} was forgotten")
        if entry.state == "not_kept":
            raise Error(f"that version of {entry.key!r} is kept no longer")
        if entry.value is None:
            return None
        found = STAND_IN.fullmatch(entry.value)
        if not found:
            raise Error(f"{entry.key!r} holds an ordinary value: get it")
        path = f"/v1/forgettable?encoding=hex&key={entry.key.hex()}&digest={found[1].decode()}"

        def fetch(member: Member, seconds: float) -> bytes:
            told = member.ask(path, seconds)
            value, salt = decode(told["value"], told["encoding"]), bytes.fromhex(told["salt"])
            is_it = len(salt) == 32 and stand_in(entry.key, salt, value) == entry.value
            need(is_it, "another value than the ledger names")
            return value

        try:
            return self._members.ask(fetch)[0]
        except Refused as error:
            raise Forgotten(str(error)) if error.code == "forgotten" else error from None

    def list(
        self, prefix: Text = "", at: Moment | None = None, limit: int = 100
    ) -> "Listing[Entry]":
        """The keys of `prefix` that hold something, in order; `limit` is the size of a page."""
        return Listing(self, Query("list", raw(prefix), None, limit, at))

    def history(self, key: Text, limit: int = 100) -> "Listing[Entry]":
        """The versions of `key` that are kept, from the newest down."""
        return Listing(self, Query("history", raw(key), None, limit))

    def diff(
        self, since: Moment, until: Moment | None = None, prefix: Text = "", limit: int = 100
    ) -> "Listing[Difference]":
        """The keys of `prefix` whose versions at two moments are not the same."""
        return Listing(self, Query("diff", raw(prefix), None, limit, until, since))

    def spaces(self, prefix: Text = "", limit: int = 100) -> "Listing[Space]":
        """The spaces that have keys of `prefix`."""
        return Listing(self, Query("spaces", raw(prefix), None, limit))

    def page(self, query: Query, state: int | None = None) -> Page[Item]:
        """One page, of the newest state or of one that a member holds for further pages."""
        asked = query.to_bytes()
        parameters = query.parameters() | ({} if state is None else {"state": state})

        def check(shown: object) -> Page[Item]:
            page = cast(Page[Item], shown)
            need(isinstance(shown, Page) and page.query.to_bytes() == asked, "another query")
            need(state in (None, page.height), "a page of another state")
            return page

        return self._read(f"/v1/{query.name}?certified=true&{urlencode(parameters)}", check, state)

    def _read(self, path: str, check: Callable[[object], Proved], state: int | None) -> Proved:
        seen = self._seen if state is None else state

        def prove(member: Member, seconds: float) -> Proved:
            shown = check(self.genesis.check(member.ask(path, seconds)["proof"]))
            if shown.height < seen:
                raise Unreachable(f"it is at height {shown.height}, behind {seen}")
            return shown

        # An old state is proved as well as a new one: a correct member is among those asked.
        answers = self._members.ask(prove, self._members.one_correct if state is None else 1)
        newest = max(answers, key=lambda shown: shown.height)
        self._seen = max(self._seen, newest.height)
        return newest

    def events(
        self,
        start: int = 0,
        end: int | None = None,
        *,
        prefix: Text = "",
        signer: str | None = None,
    ) -> "Events":
        """Executed transactions from the sequence `start` to below `end`, or for ever."""
        chosen = {"encoding": "hex", "prefix": raw(prefix).hex()} if prefix else {}
        return Events(self._members, start, end, chosen | ({"signer": signer} if signer else {}))


class Listing(Generic[T]):
    """The items of one state, page by page while the ledger goes on."""

    def __init__(self, client: Client, query: Query) -> None:
        self._client, self.first = client, cast(Page[T], client.page(query))
        self.height = self.first.height
        self.event = self.first.event
        """Who has read all items follows the events from here on."""

    def __iter__(self) -> Iterator[T]:
        return (item for page in self.pages() for item in page.items)

    def pages(self) -> Iterator[Page[T]]:
        page = self.first
        yield page
        while page.next is not None:
            query = replace(page.query, start=page.next)
            try:
                page = cast(Page[T], self._client.page(query, page.height))
            except (Refused, Unreachable):
                # Nobody holds that state any more: a later one looks back at it.
                is_ahead = isinstance(query.at, datetime) and query.at > self.first.time
                if query.name in ("list", "diff") and (query.at is None or is_ahead):
                    query = replace(query, at=self.height)
                page = cast(Page[T], self._client.page(query))
            yield page


@dataclass(frozen=True)
class Event:
    """An executed transaction, as one member tells it."""

    sequence: int
    height: int
    time: datetime | None
    """None from a member of an earlier release."""
    client: str
    client_sequence: int
    signer: str | None
    operation: Any
    """In the application's JSON, as {"put": {"key": "a", "value": "b"}}."""
    code: int
    """0 where it was done; else it changed nothing."""
    value: bytes


class Events:
    """Events without gap or repeat, from whichever member has them; a `with` block closes it.

    `position` is the sequence to go on from, also where a filter passed over events. After
    `Unreachable` the next call tries again.
    """

    def __init__(
        self, members: Members, start: int, end: int | None, chosen: dict[str, str]
    ) -> None:
        self._members, self.position, self._end, self._chosen = members, start, end, chosen
        self._steps: Generator[Event | None, None, None] | None = None

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Event:
        while self._end is None or self.position < self._end:
            if self._steps is None:
                [self._steps] = self._members.ask(self._open)
            try:
                if event := next(self._steps):
                    return event
            except (StopIteration, *FAILURES):
                self.close()
                self._members.pass_over(self._member)
                time.sleep(PAUSE)
        self.close()
        raise StopIteration

    def close(self) -> None:
        if self._steps is not None:
            self._steps.close()
        self._steps = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _open(self, member: Member, _: float) -> Generator[Event | None, None, None]:
        """A stream that has shown that it goes on, or that it is idle."""
        steps = self._read(member)
        next(steps)
        self._member = member
        return steps

    def _read(self, member: Member) -> Generator[Event | None, None, None]:
        path = f"/v1/events?{urlencode({'from': self.position} | self._chosen)}"
        with member.open(path, SILENCE) as response:
            if response.status != 200:
                raise refusal(read(response, SILENCE))
            fields: dict[bytes, bytes] = {}
            is_first = True
            while (line := response.readline(EVENT_BYTES_MAX)).endswith(b"\n"):
                name, colon, value = line.rstrip(b"\n").partition(b":")
                if name in (b"id", b"data", b"event"):
                    fields[name] = value.strip()
                elif colon and not name:
                    # Idle: this member may be cut off from the others, so the next has its turn.
                    yield None
                    return
                elif not colon and fields:
                    event, after = self._step(fields)
                    if is_first:
                        yield None
                    self.position, fields, is_first = after, {}, False
                    yield event
        raise Unreachable("the stream ended")

    def _step(self, fields: dict[bytes, bytes]) -> tuple[Event | None, int]:
        """The event of a message, and the position behind it."""
        if fields.get(b"event") == b"error":
            raise refusal(json.loads(fields[b"data"]))
        if b"data" not in fields:
            last = int(fields[b"id"])
            if not self._chosen or not 0 <= last - self.position < PASSED_MAX:
                raise ProofError(f"event {self.position} was passed over")
            return None, last + 1
        told = json.loads(fields[b"data"])
        need(told["sequence"] == self.position, f"a gap where event {self.position} was due")
        when = datetime.fromisoformat(told["time"]) if told.get("time") else None
        who, result = (told["client"], told["client_sequence"], told.get("signer")), told["result"]
        what = told["operation"], result["code"], decode(result["value"], result["encoding"])
        return Event(self.position, told["height"], when, *who, *what), self.position + 1


def some(value: Any, write: Callable[[Any], bytes]) -> bytes:
    return b"\0" if value is None else b"\1" + write(value)


def names(who: Iterable[str]) -> bytes:
    each = sorted({who} if isinstance(who, str) else set(who))
    return u(8, len(each)) + b"".join(map(part, each))


def mode_of(mode: str) -> bytes:
    if mode not in MODES:
        raise ValueError(f"a mode is one of {', '.join(MODES)}")
    return u(8, MODES.index(mode))


def decode(text: str, encoding: str) -> bytes:
    return bytes.fromhex(text) if encoding == "hex" else text.encode()
