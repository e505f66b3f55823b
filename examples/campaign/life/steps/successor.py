"""All members are lost, and the same business continues on a ledger restored from the archive."""

import shutil
from pathlib import Path

from .. import manual
from ..business.archive import UNIT, Archive, is_directory
from ..business.books import Books
from ..companies import Company
from ..expect import eventually, require
from ..world import Life
from . import keys
from .credentials import BACK_UP
from .members import destroy

PREPARE, RESTORE, JOIN, CONSENT, RESTORE_CLIENTS, ERASE = manual.blocks("Restore the whole ledger")

#: A slow clock dates the successor before the old ledger's last blocks.
SLOW_DAYS = 1
#: A fast clock would expire agreements and history, if the successor took its time from it.
FAST_DAYS = 400


def restore_with_slow_clocks(life: Life) -> None:
    lose_all(life, -SLOW_DAYS)


def restore_with_fast_clocks(life: Life) -> None:
    lose_all(life, FAST_DAYS)


def lose_all(life: Life, clock_error_days: int = 0) -> None:
    """The clocks of the new machines are wrong by `clock_error_days` at first."""
    archive = life.feature(Archive)
    # A restore loses the writes that were not archived, so the model must not have any.
    life.stop_clients("billing-*")
    archive.await_height(life.await_level())
    old_chain = archive.keeper.ask("/v1/status")["chain"]
    for company in life.companies:
        destroy(company)

    if clock_error_days:
        life.site.advance(clock_error_days)
    _restore(life, life.pick(), archive.url)
    # The manual announces that a new member trusts a fast clock, so that is corrected beforehand.
    if clock_error_days > 0:
        life.site.advance(-clock_error_days)
    for company in life.companies:
        company.is_founder = True
        life.send_genesis(company)
        life.follow(JOIN, company)
    if clock_error_days < 0:
        _correct_clocks(life, clock_error_days)
    for company in life.companies:
        company.await_ready()

    for company in life.companies:
        _restore_clients(life, company)
        life.follow(BACK_UP, company)
    life.await_level()
    for feature in life.features:
        feature.on_successor()
    for company in life.companies:
        company.start_services()

    for company, url in archive.urls.items():
        if is_directory(url):
            _erase_old_chain(life, company, old_chain)
    life.is_thorough = True


def _erase_old_chain(life: Life, company: Company, old_chain: str) -> None:
    books = life.feature(Books)
    life.feature(Archive).await_height(life.await_level(), company)
    books.await_anchors(company, company.ask("/v1/status")["chain"])
    url = books.archive_of(company)
    if any(Path(url).glob("*")):
        life.follow(ERASE, company, ARCHIVE=url, OLD_CHAIN=old_chain)


def _correct_clocks(life: Life, error_days: int) -> None:
    """Gives the members a reason to make blocks first, which they may refuse to do."""
    for company in life.companies:
        eventually(company.ask, "/v1/status")
    life.pick().identity.run("submit", "del", "nothing", "--timeout", "5")

    services = [it for company in life.companies for it in company.matching("consortium", UNIT)]
    for service in reversed(services):
        service.stop()
    life.site.advance(-error_days)
    for service in services:
        service.start()


def _restore(life: Life, restorer: Company, archive: str) -> None:
    for company in life.companies:
        life.follow(PREPARE, company, ORG=company.name, ADDRESS=company.address)
    founders = " ".join(f"../{it.name}/{it.name}.json" for it in life.companies)
    restored = life.follow(RESTORE, restorer, ARCHIVE=archive, FOUNDERS=founders).json()
    in_use = [it.prefix for it in life.model.spaces if it.owner]
    in_use += [it.prefix for it in life.feature(Books).periods]
    losses = [it for it in restored.get("losses", []) if it["subject"] in in_use]
    require(not losses, f"all keys and books were saved, but `restore` reports {losses}")

    life.genesis = life.site.root / life.unique("ledger") / "genesis.json"
    life.genesis.parent.mkdir()
    for path in restorer.member_dir.glob("genesis.*"):
        if path.suffix in (".json", ".state", ".clients"):
            shutil.copy(path, life.genesis.parent)


def _restore_clients(life: Life, company: Company) -> None:
    for key in company.employees:
        life.send_genesis(key.machine)
        keys.send_consent(life, CONSENT, key)
    consents = " ".join(f"{it.client}.consent" for it in company.employees)
    scopes = " ".join(f"--may {it.client}=read,submit" for it in company.all_keys if it.client)
    life.follow(RESTORE_CLIENTS, company, CONSENTS=consents, SCOPES=scopes)
