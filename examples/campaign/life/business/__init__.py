"""The features that the companies use, and the checks that follow every step."""

from ..world import Feature, Life
from .agreements import Agreements, SecretAgreements
from .answers import Answers
from .applications import Follower, Till
from .archive import Archive
from .books import Books
from .claims import Claims
from .common import CommonSpaces
from .confidential import Confidential
from .deliveries import Deliveries
from .desks import Desks
from .documents import Documents
from .health import Health
from .imports import Imports
from .invoices import Invoices
from .leaks import Leaks
from .limited import Limited
from .outbox import Outbox
from .people import People
from .proofs import Proofs
from .queues import Queues
from .reads import Reads
from .retries import Retries
from .rights import Rights
from .rulebook import Rulebook
from .sales import Sales
from .tables import Tables
from .transfers import Transfers

#: Features work and are checked in this order. Those that wait for other processes come last.
FEATURES: list[type[Feature]] = [
    CommonSpaces,
    Till,
    Invoices,
    Transfers,
    Rulebook,
    Sales,
    Retries,
    SecretAgreements,
    Agreements,
    Confidential,
    People,
    Imports,
    Documents,
    Limited,
    Books,
    Queues,
    Proofs,
    Rights,
    Answers,
    Reads,
    Follower,
    Tables,
    Outbox,
    Deliveries,
    Desks,
    Archive,
    Claims,
    Leaks,
    Health,
]
#: The features that need a rulebook.
ONLY_WITH_RULEBOOK: list[type[Feature]] = [Rulebook, Sales, Desks]
#: The features that create no space, and write only what `Rulebook` declares.
IN_EVERY_LIFE: list[type[Feature]] = [Books, Rights, Reads, Follower, Archive, Leaks, Health]


def features_of(life: Life) -> list[Feature]:
    has_rulebook = life.options.has_rulebook
    kinds = [
        kind
        for kind in FEATURES
        if kind in IN_EVERY_LIFE or (kind in ONLY_WITH_RULEBOOK) == has_rulebook
    ]
    return [kind(life) for kind in kinds]


def run_day(life: Life) -> None:
    # This comes before any write, because a procedure must also finish on an idle ledger.
    life.feature(Health).await_committee()
    life.await_level()
    for feature in life.features:
        feature.work()
    life.await_level()
    for feature in life.features:
        feature.check()
    life.is_thorough = False
