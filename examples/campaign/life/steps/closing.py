"""A period is closed with one command at each company, or a mistyped closing is given up."""

import json

from ..business.answers import Answers
from ..business.archive import Archive
from ..business.books import Books, Kind, Period, with_values
from ..business.retries import Retries
from ..business.sales import Sales
from ..companies import Company, Key
from ..expect import eventually, require
from ..model import MARK, is_modelled
from ..questions import ABSENT, Question
from ..world import Life
from .credentials import BACK_UP


def close_plain(life: Life) -> None:
    _close_new_space(life, "plain")


def close_forgettable(life: Life) -> None:
    _close_new_space(life, "forgettable")


def close_secret(life: Life) -> None:
    """Closes a part of a space that is in daily use, so that later steps change its readers."""
    spaces = [it for it in life.model.spaces if is_modelled(it.prefix)]
    space = life.random.choice([it for it in spaces if it.owner and not it.owner.client])
    assert space.owner
    owner = space.owner.company
    period = Period(life.unique(f"{space.prefix}closed/") + "/", owner, "secret", space)
    partners = [it for it in space.readers if it.company is not owner]
    _close(life, period, space.owner, life.random.choice(partners) if partners else None)


def close_sales(life: Life) -> None:
    """Closes records with private fields, which their parties must then find in the books."""
    books, owner = life.feature(Books), life.pick()
    _prepare_archives(life)
    space = life.feature(Sales).fill_period(owner)
    period = Period(space.prefix, owner, "secret", space)
    period.entries = with_values(owner.billing.run("list", period.prefix, "--reveal"))
    require(MARK in str(period.entries), f"{owner.name} reads only {period.entries}")

    for company in [owner, *life.partners(owner)]:
        books.close_at(company, period.prefix)
    _await_books(life, period)

    # The records are dropped now, so the jobs close their lasting private fields.
    eventually(_require_parts_closed, owner, period.prefix)
    for company in life.companies:
        books.await_copy(period, company)
        life.follow(BACK_UP, company)


def _require_parts_closed(writer: Company, prefix: str) -> None:
    closings = writer.ask(f"/v1/closings?prefix=_private/{writer.name}/_fields/")["closings"]
    phases = [it["phase"] for it in closings if it["prefix"].endswith(prefix)]
    require(phases == ["closed"], f"the private fields of {prefix} have the closings {phases}")


def _close_new_space(life: Life, kind: Kind) -> None:
    owner, space = life.pick(), life.unique("closed/") + "/"
    terms = ["--writers", "everybody", *(["--forgettable"] if kind == "forgettable" else [])]
    owner.operate("space", "create", space, *terms).succeeded()
    period = Period(f"{space}2026/", owner, kind)
    _close(life, period, owner.billing, life.pick(besides=owner).billing)


def _close(life: Life, period: Period, writer: Key, partner: Key | None) -> None:
    books, owner, prefix = life.feature(Books), period.owner, period.prefix
    _prepare_archives(life)
    _fill(life, period, [writer, writer, partner or writer])
    if life.random.random() < 0.5:
        life.feature(Archive).await_height(life.await_level())

    books.close_at(owner, prefix)
    asked = partner.company if partner else None
    if asked:
        life.await_level()
        require(not books.closing(prefix), f"{prefix} is frozen without {asked.name}")
        # The companies are asked in the same way for all kinds of prefix, so one kind is enough.
        if period.kind == "plain":
            _require_asked(asked, prefix)
        books.close_at(asked, prefix)
    _await_books(life, period)


def _await_books(life: Life, period: Period) -> None:
    books, prefix = life.feature(Books), period.prefix
    # Nobody writes or repeats a command here, so the closing has to finish by itself.
    eventually(_require_closed, books, prefix)
    books.periods.append(period)
    for company in life.companies:
        books.await_copy(period, company)
        life.follow(BACK_UP, company)


def _prepare_archives(life: Life) -> None:
    for company in life.companies:
        life.feature(Archive).start_job(company)


def _fill(life: Life, period: Period, writers: list[Key]) -> None:
    """Writes the entries, and notes what the members answer about them."""
    space = period.space.prefix if period.space else None
    life.await_level()
    for number, writer in enumerate(writers, start=1):
        key, value = f"{period.prefix}{number}", _new_value(life, period)
        life.feature(Retries).write(writer, key, value)
        question = Question(f"a closed {period.kind} key", key, value, space=space)
        question.call = "history" if number == 1 else "read"
        life.questions.remember(question)
    absent = Question("a closed absent key", f"{period.prefix}none", ABSENT, space=space)
    life.questions.remember(absent)

    life.feature(Answers).learn()
    period.entries = with_values(writers[0].run("list", period.prefix, "--reveal"))
    require(len(period.entries) == len(writers), f"{period.prefix} has only {period.entries}")


def _new_value(life: Life, period: Period) -> str:
    if period.space:
        return life.model.new_secret(period.space.may_be_in)
    if period.kind == "forgettable":
        return life.model.new_secret(lambda path: "forgettable" in path.parts)
    return life.unique("total")


def _require_closed(books: Books, prefix: str) -> None:
    closing = books.closing(prefix)
    require(closing and closing["phase"] == "closed", f"all have agreed, but {prefix} is {closing}")


def _is_pending(company: Company, prefix: str) -> bool:
    return prefix in json.dumps(company.operate("member", "pending").json()["pending"])


def _require_asked(company: Company, prefix: str) -> None:
    company.await_warning("request to close")
    eventually(company.require_alert, "closing")
    require(_is_pending(company, prefix), f"`member pending` does not ask {company.name} to close")


def mistype(life: Life) -> None:
    """The owner types `2027/` for `2026/`, although a partner is still writing there."""
    books, owner = life.feature(Books), life.pick()
    partner, space = life.pick(besides=owner), life.unique("packs/") + "/"
    prefix, current = f"{space}2027/", f"{space}2027/1"
    owner.operate("space", "create", space, "--writers", "everybody").succeeded()
    life.await_level()
    life.put(partner.billing, {f"{space}2026/1": "dispensed", current: "active"})
    life.feature(Archive).start_job(owner)
    life.feature(Archive).start_job(partner)
    life.await_level()

    books.close_at(owner, prefix)
    life.await_level()
    _require_asked(partner, prefix)
    life.put(partner.billing, {current: "recalled"})
    life.await_level()
    require(not _is_pending(partner, prefix), f"a write has not ended the request for {prefix}")

    books.close_at(owner, prefix)
    life.await_level()
    _give_up(life, prefix, owner, partner)

    life.await_level()
    require(not books.closing(prefix), f"{prefix} stays frozen")
    life.put(partner.billing, {current: "dispensed"})
    for company in (owner, partner):
        require(not _is_pending(company, prefix), f"{prefix} still waits for {company.name}")


def _give_up(life: Life, prefix: str, owner: Company, partner: Company) -> None:
    """The partner declines, or the owner cancels."""
    company = life.random.choice([partner, owner])
    company.operate("space", "close", prefix, "--cancel").succeeded()
