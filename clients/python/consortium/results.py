"""The result of a transaction, and the names of the result codes."""

from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

CODES = ("done", "absent", "mismatch", "full", "malformed", "raw", "denied", "fixed", "unmet")
RECORDS_CODES = (
    "occupied",
    "needs_vote",
    "bad_rules",
    "no_space",
    "forgettable",
    "costly",
    "reserved",
    "rule",
    "confidential",
    "stale_epoch",
    "agreement",
    "closed",
    "undeclared",
    "erased",
)


def code_name(code: int) -> str:
    names = CODES + RECORDS_CODES
    return names[code] if code < len(names) else f"code {code}"


@dataclass(frozen=True)
class Result:
    """The verified result of a transaction."""

    client: str
    """The public key that signed it, in hex."""
    sequence: int
    """The number that the client chose to identify the transaction."""
    operation: bytes
    height: int
    event: int
    """Its position among all executed transactions, which is the sequence of its event."""
    code: int
    value: bytes
    by: datetime
    """The time of the certified block. The transaction executed at this time or earlier."""
    proof: dict[str, Any] = field(repr=False)
    neighbours: int = field(default=0, repr=False, kw_only=True)
    """The number of other transactions that were signed with it, and that its proof shows too."""

    @property
    def code_name(self) -> str:
        """The name of the result code in the applications `kv` and `records`."""
        return code_name(self.code)
