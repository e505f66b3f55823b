"""A company joins, goes, moves, replaces its identity, loses its disk or upgrades."""

import shutil

from .. import manual
from ..companies import Company
from ..expect import require, require_equal
from ..machines import API_PORT, Outcome
from ..world import Life
from . import keys, spaces
from .credentials import BACK_UP, renew_certificate_of

GENERATE, INVITE, JOIN = manual.blocks("Admit a company")
LEAVE, SHUT_DOWN = manual.blocks("Leave the ledger")
(REMOVE,) = manual.blocks("Remove a company")
ANNOUNCE_ADDRESS, START_ELSEWHERE = manual.blocks("Move a member")
REPLACE_IDENTITY, RESTART_JOBS = manual.blocks("Replace an identity key")
(REJOIN,) = manual.blocks("Restore a member")
(RESTART,) = manual.blocks("Upgrade a member")


def open_business(life: Life, companies: list[Company]) -> None:
    for company in companies:
        keys.register(life, company.billing)
        company.identity.run("reading-key", "announce").succeeded()
    life.await_level()
    for company in companies:
        for feature in life.features:
            feature.welcome(company)


def join(life: Life) -> None:
    company = Company(life.site, life.unique("firm"), life.options.program)
    life.send_genesis(company)
    life.follow(GENERATE, company, ORG=company.name, ADDRESS=company.address)
    for number, voter in enumerate(life.voters()):
        shutil.copy(company.dir / f"{company.name}.json", voter.dir)
        vote = life.follow(INVITE, voter, ORG=company.name)
        require(company.address in vote.messages, f"the voter does not see the address: {vote}")
        if number == 0:
            life.await_level()
            ballots = life.pick(besides=voter).operate("ballot", "list").succeeded()
            require(company.address in ballots.output, f"the ballot lacks the address: {ballots}")
    life.await_level()
    outcome = life.follow(JOIN, company, PARTNER=life.pick().url)
    require(not outcome.json().get("remains"), f"the member has not joined: {outcome}")
    life.companies.append(company)
    company.await_ready()
    life.follow(BACK_UP, company)
    _require_address_in_log(life, company)
    open_business(life, [company])


def _prepare_departure(life: Life) -> Company:
    # The oldest member goes most often, so that ledgers outlive their founders.
    is_oldest = life.options.favours_departures or life.random.random() < 0.8
    company = life.upgraded()[0] if is_oldest else life.pick()
    keys.involve_in_agreement(life, company.billing)
    for feature in life.features:
        feature.release(company)
    for key in company.all_keys:
        life.retire(key)
    return company


def _finish_departure(life: Life, company: Company, outcome: Outcome) -> None:
    require(outcome.json()["result"] == "done", f"{company.name} is still a member: {outcome}")
    life.follow(SHUT_DOWN, company)
    life.companies.remove(company)
    spaces.drop_readers(life, company.all_keys, outcome)


def leave(life: Life) -> None:
    company = _prepare_departure(life)
    _finish_departure(life, company, life.follow(LEAVE, company))


def remove(life: Life) -> None:
    company = _prepare_departure(life)
    if life.random.random() < 0.5:
        company.member.kill()
        life.pick(besides=company).await_warning(company.name)
    votes = [life.follow(REMOVE, it, ORG=company.name) for it in life.voters(besides=company)]
    _finish_departure(life, company, votes[-1])


def move(life: Life) -> None:
    company, host = life.pick(), life.site.new_host()
    with company.stopped("consortium-*@*"):
        life.follow(ANNOUNCE_ADDRESS, company, ADDRESS=company.address.replace(company.host, host))
        company.host = host
        company.configure(listen_p2p=company.address, listen_api=f"{host}:{API_PORT}")
        life.follow(START_ELSEWHERE, company)
        # A job exits if its only address does not respond when it starts.
        company.await_ready()
    if (company.member_dir / "api.crt").exists():
        renew_certificate_of(life, company)
    life.follow(BACK_UP, company)
    _require_address_in_log(life, company)


def _require_address_in_log(life: Life, company: Company) -> None:
    life.await_level()
    log = life.pick(besides=company).operate("member", "log").succeeded()
    require(company.address in log.output, f"`member log` lacks the address {company.address}")


def replace_identity(life: Life) -> None:
    company = life.pick()
    settings, key_file = company.settings(), company.member_dir / "identity.key"
    old_key = key_file.read_bytes()
    life.retire(company.identity)
    outcome = life.follow(REPLACE_IDENTITY, company)
    require(key_file.read_bytes() != old_key, f"the key is still the same after {outcome}")
    require_equal(f"in the settings of {company.name}", company.settings(), settings)
    life.follow(RESTART_JOBS, company)
    life.follow(BACK_UP, company)
    spaces.accept_new_key(life, company.identity, outcome)


def destroy(company: Company) -> None:
    for service in reversed(company.services.values()):
        if service.name.startswith("consortium"):
            service.kill()
    shutil.rmtree(company.member_dir)


def lose_disk(life: Life) -> None:
    company = life.pick()
    partner = life.pick(besides=company)
    destroy(company)
    partner.await_warning(company.name)
    life.follow(REJOIN, company, PARTNER=partner.url)
    company.await_ready()
    company.start_services()


def upgrade(life: Life) -> None:
    company = next(it for it in life.companies if it.old_program)
    company.old_program = None
    life.follow(RESTART, company)
    company.await_ready()
    life.follow(BACK_UP, company)
