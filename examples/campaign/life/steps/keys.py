"""The key of an employee or an application is added, revoked or replaced."""

import shutil

from .. import manual
from ..business import deliveries, outbox
from ..business.agreements import Agreements
from ..business.confidential import Confidential
from ..companies import Key
from ..expect import require
from ..world import Life
from . import spaces

CONSENT, ADD = manual.blocks("Add a key")
[ADD_READER] = manual.blocks("Add a reader")
(REVOKE,) = manual.blocks("Revoke a key")
REPLACE, CONSENT_AGAIN, REPLACE_REMOTE = manual.blocks("Replace a key")


def employees(life: Life) -> list[Key]:
    return [key for company in life.companies for key in company.employees]


def involve_in_agreement(life: Life, key: Key) -> None:
    if life.has(Agreements):
        life.feature(Agreements).involve(key)


def send_consent(life: Life, block: manual.Block, key: Key) -> None:
    life.follow(block, key.machine, ORG=key.company.name, NAME=str(key.client))
    if key.machine is not key.company:
        shutil.move(
            key.machine.dir / f"{key.client}.consent", key.company.dir / f"{key.client}.consent"
        )


def register(life: Life, key: Key) -> None:
    send_consent(life, CONSENT, key)
    life.follow(ADD, key.company, NAME=str(key.client))


def add(life: Life) -> None:
    company, name = life.pick(), life.unique("clerk")
    key = Key(company, name, life.new_machine(name))
    register(life, key)
    company.employees.append(key)
    life.await_level()
    if life.has(Confidential):
        for owner in (company, life.pick(besides=company)):
            space = next(it for it in life.model.spaces if it.owner is owner.identity)
            life.follow(ADD_READER, owner, SPACE=space.prefix, READER=key.name)
            space.readers.append(key)
    _require_logged(key, "named")


def revoke(life: Life) -> None:
    key = life.random.choice(employees(life))
    involve_in_agreement(life, key)
    life.retire(key)
    outcome = life.follow(REVOKE, key.company, NAME=str(key.client))
    key.company.employees.remove(key)
    spaces.drop_readers(life, [key], outcome)
    _require_logged(key, "revoked")


def replace_application(life: Life) -> None:
    key = life.pick().billing
    involve_in_agreement(life, key)
    life.retire(key)
    with key.company.stopped("billing-*", "consortium-share@*", outbox.UNIT, deliveries.UNIT):
        outcome = life.follow(REPLACE, key.company, NAME="billing")
    spaces.accept_new_key(life, key, outcome)


def replace_employee(life: Life) -> None:
    key = life.random.choice(employees(life))
    life.retire(key)
    key.machine = life.new_machine(life.unique("laptop"))
    send_consent(life, CONSENT_AGAIN, key)
    outcome = life.follow(REPLACE_REMOTE, key.company, NAME=str(key.client))
    spaces.accept_new_key(life, key, outcome)


def _require_logged(key: Key, word: str) -> None:
    log = key.company.operate("member", "log").json()["clients"]
    entries = [it["description"] for it in log if str(key.client) in it["description"]]
    require(any(word in it for it in entries), f"`member log` has only {entries} on {key.name}")
