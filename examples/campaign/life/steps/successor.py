"""All members are lost, and the same business continues on a ledger restored from the archive."""

import shutil

from .. import manual
from ..business.archive import Archive
from ..companies import Company
from ..expect import require
from ..world import Life
from . import keys
from .credentials import BACK_UP
from .members import destroy

PREPARE, RESTORE, JOIN, CONSENT, RESTORE_CLIENTS, ERASE = manual.blocks("Restore the whole ledger")


def lose_all(life: Life) -> None:
    archive = life.feature(Archive)
    # A restore loses the writes that were not archived, so the model must not have any.
    life.stop_clients("billing-*")
    archive.await_height(life.await_level())
    old_chain = archive.keeper.ask("/v1/status")["chain"]
    for company in life.companies:
        destroy(company)
    _found_successor(life, life.pick(), archive.url)
    for company in life.companies:
        _restore_clients(life, company)
        life.follow(BACK_UP, company)
    life.await_level()
    for feature in life.features:
        feature.on_successor()
    for company in life.companies:
        company.start_services()
    if not life.options.archive:
        archive.await_height(life.await_level())
        life.follow(ERASE, archive.keeper, ARCHIVE=archive.url, OLD_CHAIN=old_chain)


def _found_successor(life: Life, restorer: Company, archive: str) -> None:
    for company in life.companies:
        life.follow(PREPARE, company, ORG=company.name, ADDRESS=company.address)
    founders = " ".join(f"../{it.name}/{it.name}.json" for it in life.companies)
    restored = life.follow(RESTORE, restorer, ARCHIVE=archive, FOUNDERS=founders).json()
    in_use = [it.prefix for it in life.model.spaces if it.owner]
    losses = [it for it in restored.get("losses", []) if it["subject"] in in_use]
    require(not losses, f"all keys were saved, but `restore` reports {losses}")

    life.genesis = life.site.root / life.unique("ledger") / "genesis.json"
    life.genesis.parent.mkdir()
    for path in restorer.member_dir.glob("genesis.*"):
        if path.suffix in (".json", ".state", ".clients"):
            shutil.copy(path, life.genesis.parent)
    for company in life.companies:
        company.is_founder = True
        life.send_genesis(company)
        life.follow(JOIN, company)
    for company in life.companies:
        company.await_ready()


def _restore_clients(life: Life, company: Company) -> None:
    for key in company.employees:
        life.send_genesis(key.machine)
        keys.send_consent(life, CONSENT, key)
    consents = " ".join(f"{it.client}.consent" for it in company.employees)
    scopes = " ".join(f"--may {it.client}=read,submit" for it in company.all_keys if it.client)
    life.follow(RESTORE_CLIENTS, company, CONSENTS=consents, SCOPES=scopes)
