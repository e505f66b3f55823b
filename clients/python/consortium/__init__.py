"""A client for a consortium ledger that signs writes, retries safely and verifies every response.

>>> ledger = Client(["http://127.0.0.1:7200"], Genesis.load("genesis.json"), Key.named("erp"))
>>> entries = ledger.entries()
>>> entries.write("order/17", "paid", id="order-17")
>>> entries.read("order/17").text()
'paid'
"""

from .answers import (
    Agreement,
    Closing,
    ConfidentialSpace,
    FoundRules,
    Provenance,
    RuleSet,
    SpaceReader,
    Stamp,
    Unreadable,
)
from .async_entries import AsyncEntries
from .asynchronous import AsyncClient, AsyncEvents, AsyncFeed, AsyncListing, PendingListing
from .attachment import Attachment
from .business_rules import DryRun
from .client import Client
from .credentials import Credentials
from .disclosure import ConfidentialError
from .effects import Change
from .entries import Entries, NoValue, Reload
from .errors import (
    AccessError,
    EpochWarning,
    Error,
    Forgotten,
    Incomplete,
    NotCurrent,
    ProofError,
    ProofHasNeighbours,
    Refused,
    Rejected,
    SigningWarning,
    Unreachable,
)
from .event_proofs import AgreementStep, Event
from .events import Events
from .feed import Feed
from .invisible import printable
from .keys import Key
from .listing import Listing
from .opening import ConfidentialEntry
from .pages_file import WholeAnswer
from .proofs import Disclosed, Genesis, Page, Pages, Result, Value
from .proposals import Accepted, Proposed
from .records import Difference, Entry, Query, Space
from .terms import Step, Transaction
from .updates import FieldSet, Update

__all__ = [
    "Accepted",
    "AccessError",
    "Agreement",
    "AgreementStep",
    "AsyncClient",
    "AsyncEntries",
    "AsyncEvents",
    "AsyncFeed",
    "AsyncListing",
    "Attachment",
    "Change",
    "Client",
    "Closing",
    "ConfidentialEntry",
    "ConfidentialError",
    "ConfidentialSpace",
    "Credentials",
    "Difference",
    "Disclosed",
    "DryRun",
    "Entries",
    "Entry",
    "EpochWarning",
    "Error",
    "Event",
    "Events",
    "Feed",
    "FieldSet",
    "Forgotten",
    "FoundRules",
    "Genesis",
    "Incomplete",
    "Key",
    "Listing",
    "NoValue",
    "NotCurrent",
    "Page",
    "Pages",
    "PendingListing",
    "ProofError",
    "ProofHasNeighbours",
    "Proposed",
    "Provenance",
    "Query",
    "Refused",
    "Rejected",
    "Reload",
    "Result",
    "RuleSet",
    "SigningWarning",
    "Space",
    "SpaceReader",
    "Stamp",
    "Step",
    "Transaction",
    "Unreachable",
    "Unreadable",
    "Update",
    "Value",
    "WholeAnswer",
    "printable",
]
