"""The client that writes to a ledger, reads from it and follows its events.

The client trusts only the genesis document. It takes every result from a verified proof, and checks
that the proof answers the request that was made. A write keeps its sequence number on every retry,
to any member, so that it never executes twice.
"""

import builtins
import os
import re
import secrets
import ssl
import threading
import time
import weakref
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial
from statistics import median_low
from typing import Any, Self, TypeVar, cast
from urllib.parse import urlencode

from . import business_rules, erasable, ids, proposals, readers, salted_retry, sealing, terms
from .agreement import agreed, closed_value, is_absent
from .answers import Closing
from .cancellation import sleep
from .changes import Changes
from .closed import closing_of
from .credentials import Credentials, File
from .declarations import Declarations
from .disclosure import is_envelope
from .encoding import Text, decode, part, raw, u
from .entries import Entries
from .errors import (
    AccessError,
    Error,
    Forgotten,
    Refused,
    Rejected,
    Unreachable,
    maybe_executed,
    need,
)
from .events import Events
from .failed_key import naming_the_key
from .feed import Feed
from .first_attempt import (
    has_code,
    has_succeeded,
    may_be_fixed,
    outcome_of,
    recall,
    settle,
)
from .former_keys import attempt_of_former_key, listing_former_keys, refresh_former_keys
from .guard import Guard
from .keys import Key, Unsigned
from .listing import Listing
from .many_puts import put_many
from .member import Member
from .members import FAILURES, PAUSE, Members
from .opening import Opener
from .operations import FORGETTABLE_BYTES_MAX, STAND_IN, encode_put, encode_sized_put
from .proofs import Genesis, Json, Page, Result, Value, may_be_closed, read_group, value_in
from .put_queue import Grouping, PutQueue, check_grouping, waiting_for
from .readers import create_confidential
from .reads import Read
from .records import MODES, Difference, Entry, Moment, Query, Space, stand_in
from .slots import Table
from .space_cache import Cache
from .survey import Surveyor
from .view_chain import ask_without_steps, verify_response

Proved = TypeVar("Proved", Value, Page[Any])

EXPIRY_BLOCKS = 5000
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
    `grouping` signs concurrent puts together: those of one `directory`, or `any`. The proof of such
    a put shows the keys and values of its whole group. Without it, they only share requests.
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
        grouping: Grouping | None = None,
    ) -> None:
        self._configure(urls, key, timeout, tls, credentials, grouping)
        self.genesis = genesis if isinstance(genesis, Genesis) else self._fetch(genesis)

    @classmethod
    def connect(
        cls,
        urls: str | Iterable[str],
        genesis: Genesis,
        key: Key,
        *,
        timeout: float = 30.0,
        discover: bool = True,
        tls: ssl.SSLContext | None = None,
        grouping: Grouping | None = None,
    ) -> Self:
        """Returns a client that authenticates with `key`, and needs no token or certificate.

        It finds the other members through one of `urls`, unless `discover` is False. `tls` applies
        only to members with `api_proxy_certificate = "ca"`.
        """
        client = cls(urls, genesis, key, timeout=timeout, tls=tls, grouping=grouping)
        client._discover(genesis, key, tls, discover)
        return client

    def _discover(
        self, genesis: Genesis, key: Key, tls: ssl.SSLContext | None, discover: bool
    ) -> None:
        if not (isinstance(genesis, Genesis) and isinstance(key, Key)):
            raise TypeError("connect needs Genesis.load(FILE) and a Key")
        surveyor = Surveyor([it.url for it in self._members.order], genesis, key, tls, discover)
        Table(surveyor, self._members)

    def _configure(
        self,
        urls: str | Iterable[str] | None,
        key: Key | None,
        timeout: float,
        tls: ssl.SSLContext | None,
        credentials: Credentials | Iterable[Credentials] | File,
        grouping: Grouping | None,
    ) -> None:
        """The part of the constructor that uses no network, which `AsyncClient` shares."""
        if isinstance(credentials, str | os.PathLike):
            credentials = Credentials.load(credentials)
        elif isinstance(credentials, Credentials):
            credentials = [credentials]
        urls = [urls] if isinstance(urls, str) else urls
        self._members, self.key = Members(urls, timeout, tls, credentials), key
        self._streams: weakref.WeakSet[Events | Feed] = weakref.WeakSet()
        # The greatest height that this client has verified. No read returns an older state.
        self._seen = 0
        # Whether the members have said that the credentials may not read every key.
        self._is_scoped = False
        self._grouping: str | None = check_grouping(grouping)
        self._puts = PutQueue(self)
        # Until when this client expects each forgettable space that it has asked for.
        self._creations: dict[bytes, float] = {}
        self._declarations: Declarations | None = None
        # The format that the members have last reported.
        self._known_format = 0
        self._caches: dict[str | None, Cache] = {}
        # For each signing key, until when its former keys are cached, and those keys.
        self._former_keys: dict[str, tuple[float, dict[tuple[str, int], bool]]] = {}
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

    def entries(self) -> Entries:
        """Returns the calls that write, read, list, follow and prove in every kind of space."""
        return Entries(self)

    # --- Writes. With an `id`, a write executes once, even if several processes repeat it. ---

    def put(self, key: Text, value: Text, *, id: str | None = None) -> Result:
        """Sets `key` to `value`. With `grouping`, concurrent puts without an id share a proof."""
        key, value = raw(key), raw(value)
        if id is None:
            queue = self._queue()
            with waiting_for([queue.add(key, value)], queue) as [outcome]:
                if result := outcome.result():
                    return result
        return sealing.submit(self, encode_put(key, value), id)

    def put_many(
        self, entries: Mapping[Any, Text] | Iterable[tuple[Text, Text]]
    ) -> builtins.list[Result]:
        """Sets many keys with few signatures. Each put succeeds or fails by itself, in any order.

        Returns the results in the order of `entries`. If any put fails, raises `Incomplete`.
        The proof of each put shows the others of its group.
        """
        return put_many(self, self._queue(), entries)

    def _queue(self) -> PutQueue:
        with self._lock:
            # A forked process must not send its parent's puts, or wait for its parent's threads.
            if self._puts.process != os.getpid():
                self._puts = PutQueue(self)
            return self._puts

    def delete(self, key: Text, *, id: str | None = None) -> Result:
        """Deletes `key`. Raises `Rejected` with the code `absent` if it has no value."""
        return sealing.submit(self, b"\3" + part(key), id)

    def cas(self, key: Text, old: Text | None, new: Text, *, id: str | None = None) -> Result:
        """Sets `key` to `new` if its value is `old`. If `old` is None, the key must be absent."""
        operation = b"\4" + part(key) + some(old, part) + part(new)
        return sealing.submit(self, operation, id)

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
        transaction = terms.Transaction.of(changes, if_value, if_version)
        with naming_the_key(self._members, transaction):
            return sealing.submit(self, transaction.to_bytes(), id)

    def create_space(
        self,
        prefix: Text,
        writers: Iterable[str],
        *,
        mode: str = "change",
        keep_versions: int = 0,
        keep_seconds: int = 0,
        forgettable: bool = False,
        rules: Mapping[str, str] | None = None,
        readers: Iterable[str] | None = None,
        hide_keys: bool = False,
        id: str | None = None,
    ) -> Result:
        """Creates a space that the signer owns. `mode` is `change`, `grow` or `once`.

        `rules` maps messages to expressions. With `readers`, the space is confidential, and the
        signer is a reader too.
        """
        space = part(prefix) + names(writers) + mode_of(mode) + u(32, keep_versions, keep_seconds)
        space += u(8, forgettable)
        start = terms.CREATE_SPACE + space + some(rules, lambda it: part(terms.rule_set(it)))
        if readers is not None:
            return create_confidential(
                self, start, raw(prefix), readers, hide_keys, forgettable, id
            )
        if hide_keys:
            raise ValueError("hide_keys needs readers")
        return self.submit(b"\x11" + space if rules is None else start + b"\0", id=id)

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
        owner = re.sub(", +", ",", owner) if isinstance(owner, str) else owner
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
        return self._put_forgettable(raw(key), raw(value), id, Guard(self))

    def _put_forgettable(self, key: bytes, value: bytes, id: str | None, guard: Guard) -> Result:
        signer = self._own_key()
        if len(value) > FORGETTABLE_BYTES_MAX:
            most = f"a forgettable value has at most {FORGETTABLE_BYTES_MAX} bytes"
            raise Refused(413, "too_large", f"{most}, not {len(value)}; nothing was sent")
        with listing_former_keys(self, id):
            spaces = guard.inspect((terms.Step(key, b"{}"),))
        if not spaces:
            raise Error(f"{key!r} is in no forgettable space, so write it with put")
        guard.need_declared(key, value)
        # A repeated call must arrive at the same stand-in if the ledger will not accept a second.
        is_once = spaces[0].mode == "once"
        salt_id, salt = "" if is_once else id, secrets.token_bytes(32)
        if salt_id is not None:
            salt = signer.derive_salt(self.genesis.chain, salt_id, key, value)
        held = stand_in(key, salt, value)
        sized = encode_sized_put(key, held, len(value))
        # `put` would seal the stand-in if the key is confidential after all, and succeed.
        outcome = outcome_of(lambda: self._submit(sized, id, guard))
        if id is not None and has_code(outcome, "conflict"):
            outcome, first_salt = salted_retry.recognise(self, id, salt_id or "", key, value)
            if not first_salt:
                return settle(outcome)
            salt, held = first_salt, stand_in(key, first_salt, value)
        # In a `once` space, an earlier put may have stored the stand-in and stopped there.
        if has_succeeded(outcome) or (
            is_once and may_be_fixed(outcome) and self._is_wanted(key, held)
        ):
            self._deliver(key, salt, value)
        return settle(outcome)

    def _deliver(self, key: bytes, salt: bytes, value: bytes) -> None:
        """Sends a forgettable value to all members, and requires that f + 1 of them store it."""
        give = partial(erasable.give, key=key, salt=salt, value=value)
        listed = len(self._members.order)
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

    def _saved_operation(self, id: str | None) -> bytes:
        """Returns the operation of an earlier attempt with this id on any machine, or no bytes."""
        if id is None:
            return b""
        key = self._own_key()
        if saved := key.saved_operation(self.genesis.chain, id):
            return saved
        proved = ids.executed(self._members, self.genesis, key.public, key._sequence(id))
        return proved.operation if proved else b""

    def _own_key(self) -> Key:
        if self.key is None:
            raise Error("this client cannot write without a key: pass key=Key.named(NAME)")
        return self.key

    def forget(self, key: Text, *, id: str | None = None) -> Result:
        """Erases all past and current values of a key in a forgettable space (owner only)."""
        return self.submit(b"\x13" + part(self._key_to_forget(raw(key))), id=id)

    def _key_to_forget(self, key: bytes) -> bytes:
        opener = Opener(self)
        if opener.is_confidential(key):
            view = opener.find(key)
            opener.check_key(view, key)
            Guard(self).need_forgettable(key)
            opener.pins.expire(erasable.PENDING, erasable.PENDING_SECONDS)
            key = opener.stored_key(view, key)
        return key

    def submit(self, operation: bytes, *, id: str | None = None) -> Result:
        """Signs and sends an operation in the binary encoding of the ledger's application."""
        return self._submit(operation, id, Guard(self))

    def _submit(self, operation: bytes, id: str | None, guard: Guard) -> Result:
        """Like `submit`, with a guard that may already have read the spaces for the same call."""
        signed = self._sign(operation, id, guard)
        if isinstance(signed, Result):
            return settle(signed)

        try:
            return self._send(signed)
        except Refused as error:
            if id is None or error.code != "id_in_use":
                raise
            return self._confirm(signed, id, error)

    def _confirm(self, signed: bytes, id: str, refusal: Refused) -> Result:
        """Settles a write whose operation a former key has executed with an unknown id."""
        [(sequence, expiry, operation)] = read_group(signed[40:-64])
        is_complete = refresh_former_keys(self)
        if first := self._result_of_former_key(id, operation):
            return settle(first)
        if not is_complete:
            raise refusal

        # This expiry confirms that the id is new. It is not saved, so that a retry looks again.
        confirmed = Unsigned(sequence, expiry - 1, operation)
        return self._send(self._own_key()._group(self.genesis.chain, [confirmed]))

    def sign(self, operation: bytes, *, id: str | None = None) -> bytes:
        """Returns a signed transaction for `send`. It expires after about 5,000 blocks.

        Raises `already_executed` or `already_rejected` if a former key has sent it with `id`.
        """
        signed = self._sign(operation, id, Guard(self))
        if isinstance(signed, Result):
            code = "already_rejected" if signed.code else "already_executed"
            message = f"the write with this id has executed in block {signed.height}"
            raise Refused(410, code, message)
        return signed

    def _sign(self, operation: bytes, id: str | None, guard: Guard) -> bytes | Result:
        """Returns the signed transaction, or its result if it must not be signed again."""
        operation = raw(operation)
        key = self._own_key()
        self._check_size(operation)
        with listing_former_keys(self, id):
            guard.check(operation)
            present = guard.height
        ahead = self._expiry(present, has_id=id is not None) - present
        if id is None:
            return key.sign(self.genesis.chain, operation, present, ahead, None)

        saved = key.saved_operation(self.genesis.chain, id)
        if first := self._result_of_former_key(id, operation):
            return first
        if saved in (b"", operation):
            return key.sign(self.genesis.chain, operation, present, ahead, id)
        return self._recalled_or(ids.conflict(), id, operation)

    def _result_of_former_key(self, id: str, operation: bytes) -> Result | None:
        """Returns the answer to a write whose id a former key has used."""
        try:
            former = attempt_of_former_key(self, id)
        except Refused as error:
            if error.code != "id_in_use":
                raise
            return self._recalled_or(error, id, operation)

        if not former or former.operation == operation:
            return former

        # The id also has another operation, but this key may have executed it with this one.
        return self._recalled_or(ids.conflict(), id, operation)

    def _recalled_or(self, error: Refused, id: str, operation: bytes) -> Result:
        """Returns the result of `operation` with `id`. Raises `error` if no member tells it."""
        outcome = recall(self, id, operation) or error
        if isinstance(outcome, Refused):
            raise outcome
        return outcome

    def _check_size(self, operation: bytes) -> None:
        most = self.genesis.parameters["transaction_bytes_max"]
        if len(operation) > most:
            why = (
                f"the operation has {len(operation)} bytes, but this ledger accepts at most {most}"
            )
            room = f"the key and value of a put can have {most - PUT_OVERHEAD_BYTES} together"
            raise Refused(413, "too_large", f"{why} ({room}); nothing was sent")

    def _expiry(self, height: int, *, has_id: bool) -> int:
        most: int = self.genesis.parameters["expiry_blocks_max"]
        usual = height + min(EXPIRY_BLOCKS, most - most // 10)
        return ids.adjust_expiry(self.genesis, usual, has_id=has_id)

    def _present(self) -> int:
        """Returns the current height, in a way that faulty members can neither raise nor lower.

        If the application proves its state, no later read returns a state older than this height.
        """
        members, named = self._members, len(self._members.order)
        faulty = members.faults(self.genesis.seats)
        members.nearest.measure(members.order, self.genesis.chain)

        def prove(least: int) -> int:
            # Only the height is used, and `_saw` raises that to the floor.
            path, check = asking_value(b"\0")
            read = Read(members, self.genesis, path, self._verifier(check), floor=0)
            return self._saw(read.for_signing(least).height)

        def tell(member: Member, seconds: float) -> int:
            return int(member.status(self.genesis.chain, seconds)["height"])

        has_keys = self.genesis.parameters["application"] in ("kv", "records")
        if has_keys and not self._is_scoped:
            wanted = min(faulty + 1, named)
            try:
                return prove(wanted)
            except AccessError as error:
                if error.code != "forbidden" or not any(it.has_credentials for it in members.order):
                    raise
                if len(error.causes) < wanted:
                    # Those may all be faulty, so give up on proofs only if nobody has one.
                    with suppress(AccessError):
                        return prove(1)
        # The median of 2f + 1 heights lies between the heights of two correct members.
        wanted = min(2 * faulty + 1, named)
        height = median_low(members.ask(tell, wanted, wanted))
        self._is_scoped = has_keys
        # With fewer members, one of them could raise the floor of all later reads for good.
        return (
            self._saw(height) if has_keys and wanted > 2 * faulty > 0 else max(height, self._seen)
        )

    def _present_page(self, query: Query) -> Page[Any] | None:
        """Returns a page whose height may stand for `_present`, or None if there is none."""
        if self._is_scoped:
            return None
        self._members.nearest.measure(self._members.order, self.genesis.chain)
        read = self._reading(*asking(query, None))
        try:
            page = read.for_signing(self._members.convincing(self.genesis.seats))
        except AccessError as error:
            if error.code not in ("forbidden", "proof_withheld"):
                raise
            return None
        self._saw(page.height)
        return page

    def send(self, signed: bytes) -> Result:
        """Sends a transaction from `sign` and verifies its result. Sending it again is safe."""
        [(_, _, operation)] = read_group(signed[40:-64])
        try:
            # A space may have been created since these bytes were signed.
            Guard(self).check(operation)
        except (AccessError, Unreachable) as error:
            error.signed = signed
            raise
        return self._send(signed)

    def _send(self, signed: bytes) -> Result:
        [(sequence, expiry, operation)] = read_group(signed[40:-64])
        client = signed[:32].hex()
        # The number of times that a member accepted the transaction, or may have.
        deliveries = 0

        def submit(member: Member, seconds: float) -> Result:
            nonlocal deliveries
            deliveries += 1
            try:
                member.submit(signed, seconds)
            except (AccessError, ConnectionRefusedError):
                deliveries -= 1
                raise
            result = ids.prove(member, seconds, self.genesis, client, sequence)
            need(result.operation == operation, "the proof is for another operation")
            return result

        try:
            needed = self._members.convincing(self.genesis.seats)
            result = self._members.submit(submit, needed)
            if needed > 1 and ids.remembered_until(result) < expiry:
                # An earlier attempt executed, so a correct member must have this one ordered too.
                results = self._members.ask(submit, needed, needed, rejections=needed)
                result = max(results, key=lambda it: it.height)
        except AccessError as error:
            error.signed = signed
            if not deliveries:
                raise
            raise maybe_executed(error) from error
        except Unreachable as error:
            error.signed = signed
            raise
        self._saw(result.height)
        if result.code != 0:
            raise Rejected(result)
        return result

    # --- Reads ---

    def get(self, key: Text) -> Value:
        """Returns the current value of `key`. Its `value` is None if the key is absent.

        Like every read of the newest state, it raises `NotCurrent` unless a quorum confirms it.
        """
        key, opener = raw(key), Opener(self)
        if not opener.is_confidential(key):
            stored = self._stored_value(key)
            # The key's space may have been created since it was looked up.
            if not (opener.is_needed(key) and stored.value and is_envelope(stored.value)):
                return stored
        page = Listing[Entry](self, Query("record", key)).first
        entry = page.items[0] if page.items else Entry(key, "deleted")
        if entry.error:
            raise entry.error
        if entry.state == "forgotten":
            raise Forgotten(f"the value of {key!r} was forgotten")
        return Value(key, entry.value, page.height, page.time, page.proof)

    def _stored_value(self, key: bytes) -> Value:
        members, deadline = self._members, time.monotonic() + self._members.timeout
        while True:
            try:
                found, record = self._value_and_record(key)
                # The map also proves a closed key absent, but the ordered tree cannot.
                if may_be_closed(found) and self.genesis.parameters["application"] == "records":
                    confirmed = value_in(record or self.page(Query("record", key)))
                    # Before format 4, a proof file shows an absence with the map.
                    if confirmed.value is not None or self.genesis.format >= 4:
                        return confirmed
                return found
            except Refused as error:
                if error.code != "closed":
                    raise
                try:
                    return value_in(self.page(Query("record", key)))
                except AccessError as denied:
                    if denied.code != "proof_withheld":
                        raise error from None
                value, height = closed_value(members, self.genesis.seats, self._seen, key, error)
                return Value(key, value, height, datetime.now(UTC), {})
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

    def _value_and_record(self, key: bytes) -> tuple[Value, Page[Any] | None]:
        """Reads `key`. For an absence from the map, members also send the ordered tree's page."""
        path, check = asking_value(key)
        verify_value = self._verifier(check)
        record_maps: builtins.list[tuple[int, object]] = []

        def verify(member: Member, seconds: float, response: Json) -> Value:
            value = verify_value(member, seconds, response)
            if value.value is None and "record_map" in response:
                record_maps.append((value.height, response["record_map"]))
            return value

        read = Read(self._members, self.genesis, path, verify, self._seen, may_be_absent=True)
        found = read.newest()
        self._saw(found.height)

        # A page of the same state is just as current.
        for height, record_map in record_maps:
            if height == found.height:
                _, check_page = asking(Query("record", key), height)
                proof = found.proof | {"key": "", "map": record_map}
                proof.pop("views", None)
                with suppress(*FAILURES):
                    return found, check_page(self.genesis._check_without_steps(proof))
        return found, None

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

        needed = self._members.convincing(self.genesis.seats)
        try:
            return self._members.ask(fetch, rejections=needed)[0]
        except Refused as error:
            raise Forgotten(str(error)) if error.code == "forgotten" else error from None

    def list(
        self,
        prefix: Text = "",
        at: Moment | None = None,
        limit: int = 100,
        *,
        skip_closed: bool = False,
    ) -> "Listing[Entry]":
        """Returns the entries under `prefix` in key order. `limit` is the size of one page.

        At a closed prefix that no member serves, it raises `Refused`, or with `skip_closed`
        continues after that prefix and adds it to the listing's `closed`.
        """
        return Listing(self, Query("list", raw(prefix), None, limit, at), skip_closed)

    def history(self, key: Text, limit: int = 100) -> "Listing[Entry]":
        """Returns the retained versions of `key`, newest first."""
        return Listing(self, Query("history", raw(key), None, limit))

    def diff(
        self,
        since: Moment,
        until: Moment | None = None,
        prefix: Text = "",
        limit: int = 100,
        *,
        skip_closed: bool = False,
    ) -> "Listing[Difference]":
        """Returns the keys under `prefix` that changed between `since` and `until`."""
        return Listing(self, Query("diff", raw(prefix), None, limit, until, since), skip_closed)

    def spaces(self, prefix: Text = "", limit: int = 100) -> "Listing[Space]":
        """Returns the spaces that overlap `prefix`."""
        return Listing(self, Query("spaces", raw(prefix), None, limit))

    def closings(self, prefix: Text = "", limit: int = 100) -> "Listing[Closing]":
        """Returns the closed prefixes that overlap `prefix`."""
        return Listing(self, Query("closings", raw(prefix), None, limit))

    def page(self, query: Query, state: int | None = None) -> Page[Any]:
        """Returns one page of results, from the newest state or the one at height `state`.

        Confidential keys and values are those that the ledger stores, in the query and in the page.
        """
        path, check = asking(query, state)
        try:
            return self._read(path, check, state)
        except Refused as error:
            if state is not None:
                raise
            closing, now = closing_of(self, query, error)
        # A wider listing goes on to keys that are still open.
        since = closing.closed_by.time if query.key.startswith(closing.prefix) else now

        def check_frozen(shown: object) -> Page[Any]:
            page = check(shown)
            need(page.time >= since, "the proof is from an old state")
            return page

        # Few members may have the archive. Closed keys never change, so one proof is enough.
        [page] = self._members.ask(self._prover(path, check_frozen), is_read=True)
        return page

    def _verifier(
        self, check: Callable[[object], Proved]
    ) -> Callable[[Member, float, Json], Proved]:
        verified: builtins.list[Proved] = []

        def verify(member: Member, seconds: float, response: Json) -> Proved:
            proved = check(verify_response(member, seconds, self.genesis, response, verified))
            verified[:] = [proved]
            return proved

        return verify

    def _prover(
        self, path: str, check: Callable[[object], Proved]
    ) -> Callable[[Member, float], Proved]:
        """Returns a question for a state that need not be current."""
        verify = self._verifier(check)

        def prove(member: Member, seconds: float) -> Proved:
            return verify(member, seconds, ask_without_steps(member, seconds, path))

        return prove

    def _reading(self, path: str, check: Callable[[object], Proved]) -> Read[Proved]:
        return Read(self._members, self.genesis, path, self._verifier(check), self._seen)

    def _read(self, path: str, check: Callable[[object], Proved], state: int | None) -> Proved:
        if state is None:
            newest = self._reading(path, check).newest()
        else:
            # The height is fixed, so one valid proof is enough.
            [newest] = self._members.ask(self._prover(path, check), is_read=True)
        self._saw(newest.height)
        return newest

    def changes(self, start: int | str = 0, end: int | None = None, *, prefix: Text = "") -> Feed:
        """Follows what has really changed under `prefix`, up to the transaction `end`.

        `start` is a sequence number, such as a listing's `event`, or the `position` of a change.
        """
        feed = Feed(self, start, end, raw(prefix))
        self._track(feed)
        return feed

    def events(
        self,
        start: int = 0,
        end: int | None = None,
        *,
        prefix: Text = "",
        signer: str | None = None,
        party: str | None = None,
    ) -> "Events":
        """Follows the executed transactions from sequence `start` up to, but excluding, `end`.

        They include rejected writes, so use `changes` to keep a copy of the data.
        `party` selects the proposals of or for that name, and every acceptance and rejection.
        """
        changes = Changes(Opener(self), raw(prefix))
        filters = changes.sent_prefix, signer, party
        stream = Events(self._members, self.genesis, start, end, *filters, changes.show)
        self._track(stream)
        return stream

    def _track(self, stream: Events | Feed) -> None:
        """Makes `close` close `stream` too."""
        with self._lock:
            self._streams.add(stream)

    # --- Rules, agreements and confidential spaces, which have modules of their own ---

    set_rules = business_rules.set_rules
    provenance = business_rules.provenance
    dry_run = business_rules.dry_run
    rules = business_rules.rules

    propose = proposals.propose
    accept = proposals.accept
    accept_update = proposals.accept_update
    reject = proposals.reject
    agreement = proposals.agreement
    agreements = proposals.agreements

    announce_reading_key = readers.announce_reading_key
    replace_reading_key = readers.replace_reading_key
    confidential_space = readers.confidential_space
    change_readers = readers.change_readers
    trust_space = readers.trust_space
    disclose = readers.disclose


def asking(query: Query, state: int | None) -> tuple[str, Callable[[object], Page[Any]]]:
    """Returns the path of a query, and a function that checks that a proof answers it."""
    asked = query.to_bytes()
    parameters = query.parameters() | ({} if state is None else {"state": state})

    def check(shown: object) -> Page[Any]:
        page = cast(Page[Any], shown)
        is_ours = isinstance(shown, Page) and page.query.to_bytes() == asked
        need(is_ours, "the proof is for another query")
        need(state in (None, page.height), "the page is from another state")
        return page

    return f"/v1/{query.name}?certified=true&{urlencode(parameters)}", check


def asking_value(key: bytes) -> tuple[str, Callable[[object], Value]]:
    """Like `asking`, for the present value of a key."""

    def check(shown: object) -> Value:
        need(isinstance(shown, Value) and shown.key == key, "the proof is about something else")
        return cast(Value, shown)

    return f"/v1/kv/{key.hex()}?certified=true&encoding=hex", check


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
