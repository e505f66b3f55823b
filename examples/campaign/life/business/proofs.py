"""An auditor can verify old proofs offline, with only the genesis file of their ledger."""

from pathlib import Path

from ..machines import Machine
from ..world import Feature, Life


class Proofs(Feature):
    def __init__(self, life: Life) -> None:
        super().__init__(life)
        self._auditor = Machine(life.site, "auditor", life.options.program)
        self._proofs: list[tuple[Path, Path]] = []

    def work(self) -> None:
        life = self.life
        proof = self._auditor.dir / life.unique("proof")
        command = life.random.choice(
            [["submit", "put", "audited", proof.name], ["history", "invoices/alice/1"]]
        )
        life.pick().billing.run(*command, "--proof", proof).succeeded()
        if command[0] == "submit":
            life.model.record("audited", proof.name)
        self._proofs.append((life.genesis, proof))

    def check(self) -> None:
        *earlier, newest = self._proofs
        for genesis, proof in [*self.life.sample(earlier, 1), newest]:
            self._auditor.consortium("verify", "--genesis", genesis, "--proof", proof).succeeded()
