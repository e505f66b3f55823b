"""Time passes while everything is switched off, or all members' clocks are wrong."""

import time

from .. import manual
from ..business.tables import Tables
from ..expect import eventually, require
from ..world import Life
from .credentials import renew_expiring

(CONFIRM,) = manual.blocks("Resume after a long pause")

#: A ledger resumes by itself after this long. Time passes in multiples of it, so that no token or
#: certificate is ever at the edge of its warning period.
PAUSE_DAYS = 40
WRONG_DAYS = 3650


def _restart_members(life: Life, days_later: int) -> None:
    for company in life.companies:
        company.member.stop()
    life.site.advance(days_later)
    for company in life.companies:
        company.member.start()


def _pause(life: Life, days: int) -> None:
    life.stop_clients()
    _restart_members(life, days)
    if life.has(Tables):
        tables = life.feature(Tables)
        for server in (tables.primary, tables.copies):
            server.stop()
            server.start()


def _resume(life: Life) -> None:
    for company in life.companies:
        company.await_ready()
    renew_expiring(life)
    for company in life.companies:
        company.start_services()


def weeks_pass(life: Life) -> None:
    # The keys are then too old. With the default period, members would wait for five minutes.
    company = life.upgraded()[0]
    view = company.ask("/v1/status")["view"]
    company.variables["CONSORTIUM_KEY_ROTATION_HOURS"] = "1"
    _pause(life, PAUSE_DAYS)
    del company.variables["CONSORTIUM_KEY_ROTATION_HOURS"]
    _resume(life)

    def check_rotated() -> None:
        require(company.ask("/v1/status")["view"] > view, "the keys have not rotated")

    eventually(check_rotated)


def months_pass(life: Life) -> None:
    _pause(life, PAUSE_DAYS * life.random.choice([3, 9, 18, 45]))
    for company in life.companies:
        company.await_warning("confirm-date")
    for company in life.companies:
        life.follow(CONFIRM, company, TODAY=time.strftime("%F", time.gmtime(life.site.now())))
    _resume(life)


def wrong_clocks(life: Life) -> None:
    company, value = life.pick(), life.unique("late")
    invoice = f"/v1/history?key=invoices/{life.companies[0].name}/1"
    history = company.ask(invoice)["entries"]
    write = ["submit", "--id", value, "put", "late", value]
    life.stop_clients()
    _restart_members(life, WRONG_DAYS)
    life.await_level()
    # The write may commit now with a plausible time, or later. Its id makes it execute only once.
    company.identity.run(*write, "--timeout", "3")
    company.await_warning("clock")
    _restart_members(life, -WRONG_DAYS)
    _resume(life)
    company.identity.run(*write).succeeded()
    life.model.record("late", value)
    require(company.ask(invoice)["entries"] == history, "the wrong clocks have erased history")
