"""The part of `Client` that the modules below it may use.

`Client` imports the modules for listings, rules, agreements and confidential spaces, which in turn
read from and write to the ledger. They depend on this protocol instead of on `Client`, so that all
imports point in one direction. `Client` documents the methods.
"""

from typing import Any, Protocol

from .answers import Agreement, FoundRules
from .encoding import Text
from .keys import Key
from .members import Members
from .proofs import Genesis, Page, Value
from .records import Moment, Query
from .results import Result
from .space_cache import Cache


class ClientInterface(Protocol):
    """The state of a client, its reads and its writes."""

    genesis: Genesis
    key: Key | None
    _members: Members
    _seen: int
    _is_scoped: bool
    _allows_near_misses: bool
    _grouping: str | None
    _creations: dict[bytes, float]
    _has_format_4: bool
    _caches: dict[str | None, Cache]
    _former_keys: dict[str, tuple[float, dict[tuple[str, int], bool]]]

    def page(self, query: Query, state: int | None = None) -> Page[Any]: ...
    def rules(self, prefix: Text, at: Moment | None = None) -> FoundRules: ...
    def agreement(self, agreement: str) -> Agreement | None: ...
    def _stored_value(self, key: bytes) -> Value: ...
    def _newest_page(self, query: Query) -> tuple[Page[Any], bool]: ...
    def _present(self) -> int: ...
    def _present_page(self, query: Query) -> Page[Any] | None: ...
    def _saw(self, height: int) -> int: ...

    def submit(self, operation: bytes, *, id: str | None = None) -> Result: ...
    def _send(self, signed: bytes) -> Result: ...
    def _check_size(self, operation: bytes) -> None: ...
    def _own_key(self) -> Key: ...
    def _expiry(self, height: int, *, has_id: bool) -> int: ...
    def _saved_operation(self, id: str | None) -> bytes: ...
