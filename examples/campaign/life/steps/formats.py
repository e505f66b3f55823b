"""The ledger moves to the newest format while the business goes on."""

from .. import manual
from ..expect import eventually, require
from ..world import Life

[CONSENT] = manual.blocks("Move to a new format")


def newest(life: Life) -> int:
    return int(life.upgraded()[0].ask("/v1/upgrade")["supported"]["format"])


def switch(life: Life) -> None:
    """One consent of each member must be enough, even if the ledger has several steps to take."""
    first = life.format()
    for company in life.random.sample(life.companies, len(life.companies)):
        require(life.format() == first, f"the ledger has switched without {company.name}")
        life.follow(CONSENT, company)

    def check() -> None:
        found = life.format()
        require(found == newest(life), f"all have consented, but the format stays at {found}")

    eventually(check)
    life.await_level()
