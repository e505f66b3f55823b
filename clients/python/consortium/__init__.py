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
    ClosingRequest,
    ConfidentialSpace,
    Erasure,
    FoundRules,
    Provenance,
    RuleSet,
    SpaceReader,
    Stamp,
)
from .asynchronous import AsyncClient
from .attachment import Attachment
from .client import Client
from .credentials import Credentials
from .disclosure import ConfidentialError
from .entries import AsyncEntries, Entries
from .entry import Breach, EntryProof, Found, Reload
from .errors import (
    AccessError,
    Error,
    Forgotten,
    Incomplete,
    InvalidArgument,
    NotCurrent,
    NoValue,
    ProofError,
    ProofHasNeighbours,
    Refused,
    Rejected,
    SigningWarning,
    Unreachable,
    UnusableFile,
)
from .events import AgreementStep, Change, Event
from .invisible import printable
from .keys import Key
from .listing import AsyncListing, Listing, PendingListing
from .pages_file import WholeAnswer
from .proofs import Disclosed, Genesis, Page, Pages, Result, Value
from .proposals import Proposal
from .records import Difference, Entry, Query, Space
from .streams import AsyncStream, Stream
from .terms import Step, Transaction
from .updates import FieldSet, Update
from .written import Accepted, DryRun, Proposed, Written

__all__ = [
    "Accepted",
    "AccessError",
    "Agreement",
    "AgreementStep",
    "AsyncClient",
    "AsyncEntries",
    "AsyncListing",
    "AsyncStream",
    "Attachment",
    "Breach",
    "Change",
    "Client",
    "Closing",
    "ClosingRequest",
    "ConfidentialError",
    "ConfidentialSpace",
    "Credentials",
    "Difference",
    "Disclosed",
    "DryRun",
    "Entries",
    "Entry",
    "EntryProof",
    "Erasure",
    "Error",
    "Event",
    "FieldSet",
    "Forgotten",
    "Found",
    "FoundRules",
    "Genesis",
    "Incomplete",
    "InvalidArgument",
    "Key",
    "Listing",
    "NoValue",
    "NotCurrent",
    "Page",
    "Pages",
    "PendingListing",
    "ProofError",
    "ProofHasNeighbours",
    "Proposal",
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
    "Stream",
    "Transaction",
    "Unreachable",
    "UnusableFile",
    "Update",
    "Value",
    "WholeAnswer",
    "Written",
    "printable",
]
