"""Repairs the confidential spaces that another procedure has blocked."""

from .. import manual
from ..business.sales import Sales
from ..companies import Company, Key
from ..expect import eventually, require
from ..machines import Outcome
from ..model import Space, is_modelled
from ..world import Life

(ACCEPT,) = manual.blocks("Accept a partner's new key")
REPAIR, PROPOSE_OWNER, APPROVE, TRUST = manual.blocks("Repair confidential spaces")


def read_by(life: Life, keys: list[Key]) -> list[Space]:
    return [it for it in life.model.spaces if any(key in it.readers for key in keys)]


def _warned_owners(spaces: list[Space], cause: Outcome) -> list[Company]:
    """Checks that the command has named the blocked spaces, and that their owners are told."""
    owners = []
    for space in spaces:
        if space.owner:
            owner = space.owner.company
            owner.await_warning("space repair")
            eventually(owner.require_alert, "blocked_space")
            pending = owner.operate("member", "pending").succeeded()
            require(space.prefix in pending.output, f"{space.prefix} is not pending: {pending}")
            is_named = space.prefix in cause.output + cause.messages
            require(is_named, f"{space.prefix} is blocked, but {cause}")
            if is_modelled(space.prefix):
                write = space.owner.run("submit", "put", f"{space.prefix}blocked", "1")
                write.failed_with("has lost its name")
            owners.append(owner)
    return list(dict.fromkeys(owners))


def drop_readers(life: Life, keys: list[Key], cause: Outcome) -> None:
    """Continues without keys that have lost their names."""
    spaces = read_by(life, keys)
    abandoned = [it for it in spaces if it.owner in keys]
    for space in spaces:
        space.readers = [it for it in space.readers if it not in keys]
    for space in abandoned:
        space.owner = None
    for owner in _warned_owners(spaces, cause):
        life.follow(REPAIR, owner)
    for space in abandoned:
        heirs = [it.identity for it in life.companies if it.identity in space.readers]
        if heirs and is_modelled(space.prefix) and life.random.random() < 0.5:
            _take_over(life, space, heirs[0])


def _take_over(life: Life, space: Space, heir: Key) -> None:
    proposer, *others = life.voters()
    ballot = life.follow(PROPOSE_OWNER, proposer, SPACE=space.prefix, READER=heir.name).json()
    for voter in others:
        life.await_level()
        life.follow(APPROVE, voter, BALLOT=ballot["ballot"])
    space.owner = heir
    heir.company.await_warning("space repair")
    life.follow(REPAIR, heir.company)
    life.await_level()
    for writer in space.readers:
        life.follow_as(TRUST, writer, SPACE=space.prefix)


def accept_new_key(life: Life, key: Key, cause: Outcome) -> None:
    """Lets the partners accept a replaced key. Its own company must have nothing left to do."""
    spaces, public_key = read_by(life, [key]), key.public_key()
    foreign = [it for it in spaces if it.owner and it.owner.company is not key.company]
    command = f"client accept {key.name} {public_key}"
    for owner in _warned_owners(foreign, cause):
        require(command in cause.messages, f"{owner.name} must accept the key, but {cause}")
        owner.operate("space", "repair").failed_with(command)

    # Each machine runs the command once, in any order.
    readers: list[Key] = []
    for space in spaces:
        if not space.owner:
            space.readers.remove(key)
        elif is_modelled(space.prefix):
            readers += [space.owner, *space.readers]
        else:
            readers.append(space.owner)
    if not key.client and life.has(Sales):
        # Private fields trust a company's identity key, which vouches for its other keys.
        sales = life.feature(Sales)
        require(command in cause.messages or not sales.partners(key.company), str(cause))
        readers += [it for company in life.companies for it in sales.readers(company)]
    machines = {it.machine: it for it in readers if it.machine not in (key.company, key.machine)}
    values = {"READER": key.name, "KEY": public_key}
    for reader in life.random.sample(list(machines.values()), len(machines)):
        life.await_level()
        if reader.machine is reader.company:
            life.follow(ACCEPT, reader.company, **values)
        else:
            life.follow_as([it.removeprefix("sudo ") for it in ACCEPT], reader, **values)
    life.await_level()
