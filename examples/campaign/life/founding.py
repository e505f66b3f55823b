"""Founds a closed ledger with the commands of the production guide."""

from pathlib import Path

from .companies import Company
from .expect import eventually
from .machines import API_PORT, Arguments
from .steps.credentials import BACK_UP
from .steps.members import open_business
from .world import Life

FOUNDERS = ("alice", "bob", "carol", "dave")


def found(life: Life) -> None:
    life.companies = [Company(life.site, name, life.options.program) for name in FOUNDERS]
    life.companies[-1].old_program = life.options.old
    life.genesis.parent.mkdir()
    files = [generate_keys(it) for it in life.companies]
    init: Arguments = [life.options.program, "init"]
    if life.options.old:
        init = [life.options.old, "init", "--clients", "members"]
    life.companies[0].run([*init, "--out", life.genesis, "--founder", *files]).succeeded()
    for company in life.companies:
        company.is_founder = True
        life.send_genesis(company)
        join = ["member", "join", "--genesis", "genesis.json", "--dir", "member"]
        company.run([company.old_program or company.program, *join]).succeeded()
        company.member.start()
    for company in life.companies:
        company.await_ready()
        life.follow(BACK_UP, company)
    eventually(lambda: life.companies[0].operate("ping").succeeded())
    open_business(life, life.companies)


def generate_keys(company: Company) -> Path:
    options = ["--dir", "member", "--name", company.name, "--address", company.address]
    options += ["--api-port", str(API_PORT)]
    outcome = company.run([company.old_program or company.program, "key", "generate", *options])
    public_file = company.dir / f"{company.name}.json"
    public_file.write_text(outcome.succeeded().output)
    return public_file
