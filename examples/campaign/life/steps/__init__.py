"""The table of steps, and the order in which a life takes them."""

import random
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from ..business.books import Books
from ..business.common import CommonSpaces
from ..business.confidential import Confidential
from ..business.invoices import Invoices
from ..business.retries import Retries
from ..business.sales import Sales
from ..business.tables import Tables
from ..world import Feature, Life
from . import (
    clocks,
    closing,
    credentials,
    databases,
    formats,
    keeping,
    keys,
    members,
    regulator,
    rehearsal,
    storage,
    successor,
)


@dataclass
class Step:
    take: Callable[[Life], None]
    is_possible: Callable[[Life], bool] = lambda _: True
    #: How often the step occurs in each round.
    cards: int = 1
    #: The feature that the step works on. A life without it never takes the step.
    needs: type[Feature] | None = None


def _has_spare_member(life: Life) -> bool:
    return len(life.companies) > 4


def _is_upgraded(life: Life) -> bool:
    return life.upgraded() == life.companies


def _may_switch(life: Life) -> bool:
    return _is_upgraded(life) and life.format() < formats.newest(life)


def _may_erase_closed(life: Life) -> bool:
    # The campaign can neither search an object store for a value, nor delete another chain there.
    return bool(life.feature(Books).erasable()) and not life.options.archive


def _may_lose_all(life: Life) -> bool:
    # A restore makes every member a founder again.
    is_early = life.options.favours_departures and any(it.is_founder for it in life.companies)
    return _is_upgraded(life) and not is_early


STEPS = {
    "join": Step(members.join, lambda life: len(life.companies) < 6, cards=2),
    "leave": Step(members.leave, _has_spare_member),
    "remove": Step(members.remove, _has_spare_member),
    "move": Step(members.move),
    "replace-identity": Step(members.replace_identity),
    "lose-disk": Step(members.lose_disk),
    "upgrade": Step(members.upgrade, lambda life: not _is_upgraded(life)),
    "switch": Step(formats.switch, _may_switch),
    "add-key": Step(keys.add),
    "revoke-key": Step(keys.revoke, lambda life: bool(keys.employees(life))),
    "replace-key": Step(keys.replace_application),
    "replace-employee-key": Step(keys.replace_employee, lambda life: bool(keys.employees(life))),
    "audit": Step(regulator.audit, needs=Confidential),
    "renew-certificate": Step(credentials.renew_certificate),
    "renew-token": Step(credentials.renew_token),
    "close-books": Step(closing.close_plain, needs=Retries),
    "close-forgettable": Step(closing.close_forgettable, needs=Retries),
    "close-secret": Step(closing.close_secret, needs=Confidential),
    "close-sales": Step(closing.close_sales, needs=Sales),
    "mistype-closing": Step(closing.mistype, needs=CommonSpaces),
    "erase-closed": Step(keeping.erase_closed, _may_erase_closed),
    "lose-bucket": Step(keeping.lose_bucket, lambda life: bool(life.feature(Books).periods)),
    "rehearse": Step(rehearsal.rehearse, _may_erase_closed),
    "prune": Step(storage.prune, needs=CommonSpaces),
    "archive-outage": Step(storage.archive_outage, needs=CommonSpaces),
    "failover": Step(databases.fail_over, needs=Tables),
    "restore-database": Step(databases.restore_database, needs=Tables),
    "sharing-outage": Step(databases.sharing_outage, needs=Tables),
    "weeks-pass": Step(clocks.weeks_pass),
    "months-pass": Step(clocks.months_pass),
    "wrong-clocks": Step(clocks.wrong_clocks, needs=Invoices),
    "lose-all": Step(successor.lose_all, _may_lose_all),
    "restore-slow-clocks": Step(successor.restore_with_slow_clocks, _may_lose_all),
    "restore-fast-clocks": Step(successor.restore_with_fast_clocks, _may_lose_all),
}


def is_possible(life: Life, name: str) -> bool:
    step = STEPS[name]
    return (not step.needs or life.has(step.needs)) and step.is_possible(life)


def draw(life: Life, without: list[str]) -> Iterator[str]:
    """Deals the steps like cards, so that even a short life has most kinds of them.

    The order has its own generator, so that naming the same steps repeats the same life.
    """
    order = random.Random(f"order {life.options.seed}")
    cards = [name for name, it in STEPS.items() if name not in without for _ in range(it.cards)]
    if life.options.favours_departures:
        cards += [it for it in cards if it in ("join", "leave", "remove")]
    while any(is_possible(life, it) for it in cards):
        deck = list(cards)
        while possible := [it for it in deck if is_possible(life, it)]:
            name = order.choice(possible)
            deck.remove(name)
            yield name
