"""What writes and dry runs return."""

import json
from dataclasses import dataclass
from functools import cached_property
from typing import Any

from .connection import Connection
from .errors import Error
from .native import Fields, complete, finish, wait_blocking


class Written:
    """A write that has succeeded.

    The first use of `event` or `proof` asks a member, and blocks until it has responded. In a
    coroutine, read them through `asyncio.to_thread`.
    """

    def __init__(self, connection: Connection, fields: Fields) -> None:
        self.height: int | None = fields["height"]
        """The height of the write's block. It is None if an earlier attempt with the same id has
        succeeded so long ago that the members have pruned it."""
        self.keys: list[bytes] = fields["keys"]
        """The keys that were written, including the parts that the rulebook has filled in."""
        self.value: bytes = fields["result"]
        """What the application has returned."""
        self.is_key_unchecked: bool = fields["is_key_unchecked"]
        """Whether this is the erasure of a closed key that no member serves. The ledger accepts any
        such erasure, so check in an archive that the key was not mistyped."""
        self.unerased_by: list[str] = fields["unerased_by"]
        """After `forget`, the companies that must still erase their part of the record."""
        self._connection = connection
        self._fields = fields

    def __repr__(self) -> str:
        return f"{type(self).__name__}(height={self.height}, keys={self.keys})"

    @property
    def event(self) -> int:
        """The write's position among all executed transactions, which numbers its event."""
        sequence: int = self._receipt["sequence"]
        return sequence

    @property
    def proof(self) -> dict[str, Any]:
        """The proof of the transaction and its result, for `Genesis.check`."""
        proof: dict[str, Any] = json.loads(self._receipt["proof"])
        return proof

    @cached_property
    def _receipt(self) -> Any:
        if self._fields["receipt"]:
            return self._fields["receipt"]
        if not self._fields["transaction"]:
            raise Error("the write has succeeded, but the members have pruned its block")
        request = self._connection.start("receipt", transaction=self._fields["transaction"])
        return finish(complete(request, wait_blocking))


class Proposed(Written):
    """The result of `Client.propose`. Its `event` is normally known without a further request."""

    def __init__(self, connection: Connection, fields: Fields) -> None:
        super().__init__(connection, fields)
        self.agreement: str = fields["agreement"]
        """The id with which the parties accept or reject it."""


class Accepted(Written):
    """The result of `Client.accept`."""

    def __init__(self, connection: Connection, fields: Fields) -> None:
        super().__init__(connection, fields)
        self.is_executed: bool = fields["is_executed"]
        self.waiting_for: tuple[str, ...] = tuple(fields["waiting_for"])
        """The parties that have yet to accept."""


@dataclass(frozen=True, kw_only=True)
class DryRun:
    """The verdict of f + 1 members, or of all if fewer are listed. It has no proof."""

    would_pass: bool
    code: int
    code_name: str
    message: str
    rule: str | None
    """The message of the business rule that would reject the transaction."""
    key: bytes | None
    """The key at which the transaction would be rejected, if one key is at fault."""
    height: int
