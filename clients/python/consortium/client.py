"""The blocking client. Its calls are those of `AsyncClient`, and the Rust client performs them."""

import ssl
from collections.abc import Iterable
from typing import Self

from .asynchronous import Access, AsyncClient, Grouping
from .credentials import Credentials
from .encoding import Text
from .entries import Entries
from .events import Change, Event
from .keys import File, Key
from .listing import Listing
from .native import Blocking, blocking, finish, wait_blocking
from .proofs import Genesis
from .records import Entry, Moment
from .streams import Stream


class NeverSuspending(AsyncClient):
    _wait = wait_blocking


class Client(Blocking[AsyncClient]):
    """A client for the ledger whose members listen at `urls`. Threads may share it.

    `genesis` is the genesis document, or its digest in hex (the chain id), in which case the client
    fetches the document from a member. Without a `key`, the client can only read. A call raises
    `Unreachable` if too few members respond within `timeout` seconds, and a write raises `Rejected`
    if the ledger rejects it. With an `id`, a write executes once, however often it is repeated.

    `credentials` are the members' `Credentials`, or the path of a credentials file. If `urls` is
    None, they also list the members. A member without its own `ca` must have a certificate from
    one of the CAs in `tls`, whose other settings are not used. With `access`, the client
    authenticates with its key instead, as in `connect`.

    If `grouping` is `any`, concurrent writes may share a proof that shows all of them. With None or
    `directory` they share only requests and signatures.
    """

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
        inner = NeverSuspending(
            urls,
            genesis,
            key,
            timeout=timeout,
            tls=tls,
            credentials=credentials,
            access=access,
            grouping=grouping,
        )
        super().__init__(inner)
        self.key = key
        self.genesis = finish(inner._fetch_genesis())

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
        """Returns a client that authenticates with `key`, and needs no token or certificate.

        It finds the other members through one of `urls`, unless `discover` is False.
        """
        access: Access = "discover" if discover else "listed"
        client = cls(urls, genesis, key, timeout=timeout, access=access, grouping=grouping)
        # The members at `urls` may have left by the time of the first call.
        finish(client._inner._connection.call("connect"))
        return client

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def entries(self) -> Entries:
        """Returns the calls that write, read, list, follow and prove in every kind of space."""
        return Entries(self._inner.entries())

    def list(self, prefix: Text = "", at: Moment | None = None) -> Listing[Entry]:
        """Like `entries().list`, but with a proof, and with the digests of forgettable values.

        It raises `Refused` at a closed prefix.
        """
        return Listing(self._inner.list(prefix, at))

    def history(self, key: Text) -> Listing[Entry]:
        """Like `entries().history`, but with a proof, and the digests of forgettable values."""
        return Listing(self._inner.history(key))

    def changes(
        self, start: int | str = 0, end: int | None = None, *, prefix: Text = ""
    ) -> Stream[Change, str]:
        """Follows what has really changed under `prefix`, up to the transaction `end`.

        `start` is a sequence number, such as a listing's `event`, or the `position` of a change.
        """
        return Stream(self._inner.changes(start, end, prefix=prefix))

    def events(
        self,
        start: int = 0,
        end: int | None = None,
        *,
        prefix: Text = "",
        signer: str | None = None,
        party: str | None = None,
    ) -> Stream[Event, int]:
        """Follows the executed transactions from sequence `start` up to, but excluding, `end`.

        They include rejected writes, so use `changes` to keep a copy of the data.
        `party` selects the proposals of or for that name, and every acceptance and rejection.
        """
        return Stream(self._inner.events(start, end, prefix=prefix, signer=signer, party=party))

    close = blocking(AsyncClient.close)
    put = blocking(AsyncClient.put)
    put_many = blocking(AsyncClient.put_many)
    delete = blocking(AsyncClient.delete)
    forget = blocking(AsyncClient.forget)
    cas = blocking(AsyncClient.cas)
    transact = blocking(AsyncClient.transact)
    dry_run = blocking(AsyncClient.dry_run)
    submit = blocking(AsyncClient.submit)
    get = blocking(AsyncClient.get)

    create_space = blocking(AsyncClient.create_space)
    spaces = blocking(AsyncClient.spaces)
    closings = blocking(AsyncClient.closings)
    rules = blocking(AsyncClient.rules)
    set_rules = blocking(AsyncClient.set_rules)
    provenance = blocking(AsyncClient.provenance)

    propose = blocking(AsyncClient.propose)
    accept = blocking(AsyncClient.accept)
    accept_update = blocking(AsyncClient.accept_update)
    reject = blocking(AsyncClient.reject)
    agreement = blocking(AsyncClient.agreement)
    agreements = blocking(AsyncClient.agreements)

    announce_reading_key = blocking(AsyncClient.announce_reading_key)
    confidential_space = blocking(AsyncClient.confidential_space)
    change_readers = blocking(AsyncClient.change_readers)
    trust_space = blocking(AsyncClient.trust_space)
    disclose = blocking(AsyncClient.disclose)
