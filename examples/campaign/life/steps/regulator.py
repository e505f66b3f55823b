"""A regulator is admitted, reads a confidential space, and verifies an export offline."""

from ..companies import Key
from ..expect import require
from ..world import Life


def audit(life: Life) -> None:
    company, name = life.pick(), life.unique("audit")
    key = Key(company, name, life.new_machine(name))
    space = next(it for it in life.model.spaces if it.owner is company.identity)
    genesis, offline = ["--genesis", "genesis.json"], key.machine.consortium
    consent = offline("client", "consent", key.name, *genesis).json()["line"]
    company.operate("client", "add", name, consent, "--writes", "none").succeeded()
    life.await_level()
    company.identity.run("space", "change", space.prefix, "--add-readers", key.name).succeeded()
    life.await_level()

    entry = f"{space.prefix}first"
    read = key.run("get", entry).succeeded()
    require(life.model.entries[entry].value in read.output, f"{key.name} cannot read: {read}")
    # The space lets every reader write, so only the limit can stop this one.
    for attempt in (
        ["submit", "put", entry, "forged"],
        ["propose", "--with", company.name, "put", "audited", "forged"],
        ["space", "create", f"{company.name}/{name}/", "--writers", key.name],
    ):
        key.run(*attempt).failed_with("read-only")
    key.run("list", "invoices/", "--proof", "export.proof").succeeded()
    offline("verify", *genesis, "--proof", "export.proof").succeeded()

    company.identity.run("space", "change", space.prefix, "--remove-readers", key.name).succeeded()
    company.operate("client", "revoke", name).succeeded()
