"""The ledger moves from format 3 to format 4 while the business goes on."""

from .. import manual
from ..expect import eventually, require
from ..world import Life

[CONSENT] = manual.blocks("Move to a new format")


def switch(life: Life) -> None:
    for company in life.random.sample(life.companies, len(life.companies)):
        require(life.format() == 3, f"the ledger has switched without {company.name}")
        life.follow(CONSENT, company)
    eventually(lambda: require(life.format() == 4, "the last consent has not caused the switch"))
    life.await_level()
