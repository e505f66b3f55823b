"""A client for a consortium ledger that signs writes, retries safely and verifies every response.

>>> ledger = Client(["http://127.0.0.1:7200"], Genesis.load("genesis.json"), Key.named("erp"))
>>> ledger.put("order/17", "paid", id="order-17")
>>> ledger.get("order/17").value
b'paid'
"""

from .asynchronous import AsyncClient, AsyncEvents, AsyncListing, PendingListing
from .client import Client, Listing
from .credentials import Credentials
from .errors import (
    AccessError,
    Error,
    Forgotten,
    ProofError,
    Refused,
    Rejected,
    StaleWarning,
    Unreachable,
)
from .event_proofs import Event
from .events import Events
from .keys import Key
from .proofs import Genesis, Page, Result, Value
from .records import Difference, Entry, Query, Space

__all__ = [
    "AccessError",
    "AsyncClient",
    "AsyncEvents",
    "AsyncListing",
    "Client",
    "Credentials",
    "Difference",
    "Entry",
    "Error",
    "Event",
    "Events",
    "Forgotten",
    "Genesis",
    "Key",
    "Listing",
    "Page",
    "PendingListing",
    "ProofError",
    "Query",
    "Refused",
    "Rejected",
    "Result",
    "Space",
    "StaleWarning",
    "Unreachable",
    "Value",
]
