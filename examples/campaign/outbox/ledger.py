"""A ledger of four members on one machine, in which alice has the client key `erp`."""

import json
import tomllib
from pathlib import Path

from life.expect import eventually
from life.machines import Arguments, Machine, Outcome, Service, Site

MEMBERS = ("alice", "bob", "carol", "dave")


class Ledger(Machine):
    def __init__(self, site: Site, program: Path) -> None:
        super().__init__(site, "ledger", program)
        #: The options with which `erp` reaches all members.
        self.client: list[str] = []

    def found(self, **parameters: int) -> None:
        """Starts the members, with other `parameters` in the genesis file if any are given."""
        self.consortium("dev", "--no-start", "--names", ",".join(MEMBERS), "--dir", ".").json()
        for path in self.dir.glob("**/genesis.json"):
            genesis = json.loads(path.read_text())
            genesis["parameters"] |= parameters
            path.write_text(json.dumps(genesis))
        settings = (tomllib.loads((self.dir / it / "member.toml").read_text()) for it in MEMBERS)
        urls = ",".join(f"http://{it['listen_api']}" for it in settings)
        self.client = ["--api", urls, "--genesis", "genesis.json", "--key", "erp"]
        for name in MEMBERS:
            self.service(name, "start", "--dir", name).start()
        eventually(lambda: self.as_alice("client", "add", "erp"))
        eventually(lambda: self.as_client("reading-key", "announce"))

    def service(self, name: str, *arguments: str) -> Service:
        command: Arguments = [self.program, *arguments]
        return Service(self, name, lambda: command)

    def as_alice(self, *arguments: str) -> Outcome:
        return self.consortium(*arguments, "--dir", "alice", "--as", "alice").succeeded()

    def as_client(self, *arguments: str) -> Outcome:
        return self.consortium(*arguments, *self.client).succeeded()
