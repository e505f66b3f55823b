"""Founds a closed ledger with the commands of the production guide."""

from pathlib import Path

from .companies import Company
from .expect import eventually
from .machines import API_PORT
from .steps.credentials import BACK_UP
from .steps.members import open_business
from .world import Life

FOUNDERS = ("alice", "bob", "carol", "dave")


def found(life: Life) -> None:
    life.companies = [Company(life.site, name, life.options.program) for name in FOUNDERS]
    life.companies[-1].old_program = life.options.old
    life.genesis.parent.mkdir()
    files = [generate_keys(it) for it in life.companies]
    init = ["init", "--clients", "members"]
    if life.options.founding_format:
        init += ["--format", str(life.options.founding_format)]
    life.companies[0].consortium(*init, "--out", life.genesis, "--founder", *files).succeeded()
    for company in life.companies:
        company.is_founder = True
        life.send_genesis(company)
        if company.old_program:
            prepare_old_member(company, company.old_program)
        else:
            company.operate("member", "join", "--genesis", "genesis.json").succeeded()
        company.member.start()
    for company in life.companies:
        company.await_ready()
        life.follow(BACK_UP, company)
    if not life.options.old:
        eventually(lambda: life.companies[0].operate("ping").succeeded())
    open_business(life, life.companies)


def generate_keys(company: Company) -> Path:
    options = ["--dir", "member", "--name", company.name, "--address", company.address]
    if not company.old_program:
        options += ["--api-port", str(API_PORT)]
    outcome = company.run([company.old_program or company.program, "key", "generate", *options])
    public_file = company.dir / f"{company.name}.json"
    public_file.write_text(outcome.succeeded().output)
    return public_file


def prepare_old_member(company: Company, program: Path) -> None:
    """Follows the guide of the earlier release, whose API needs a certificate and a token."""

    def run(*arguments: str) -> str:
        return company.run([program, "--dir", "member", *arguments]).succeeded().output

    company.run(["cp", "genesis.json", "member"]).succeeded()
    company.configure(listen_api=f"{company.host}:{API_PORT}")
    run("certificate", "create", "--host", company.host, "--for", "30years")
    token = run("token", "add", "billing", "--may", "read,submit")
    (company.dir / "billing.token").write_text(token)
