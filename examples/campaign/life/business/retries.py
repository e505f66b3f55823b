"""Writes with ids are signed again after later steps, and must not execute a second time."""

import shutil

from ..companies import Key
from ..world import Feature, Life


class Retries(Feature):
    def __init__(self, life: Life) -> None:
        super().__init__(life)
        #: The signer, the contents of its key file at the time, and the key that it wrote.
        self.written: list[tuple[Key, bytes, str]] = []
        #: The genesis file of the ledger on which each key was written.
        self.genesis_of: dict[str, bytes] = {}

    def work(self) -> None:
        life = self.life
        # Earlier formats protect an id only until the transaction expires.
        if life.format() < 4:
            return
        signer, key = life.random.choice(life.upgraded()).billing, life.unique("orders/order")
        signer.run(*self._put(key)).succeeded()
        life.model.record(key, "open")
        life.put(signer, {key: "paid"})
        self.written.append((signer, self._key_file(signer), key))
        self.genesis_of[key] = self._genesis()

    def check(self) -> None:
        """Repeats an old write. If it executes, the next comparison with the model fails."""
        life = self.life
        # An id belongs to the key that signed it.
        valid = [
            (signer, key)
            for signer, key_file, key in self.written
            if signer in life.all_keys() and self._key_file(signer) == key_file
        ]
        if valid:
            signer, key = life.random.choice(valid)
            for name in ("ids", "ids-by-expiry"):
                shutil.rmtree(signer.machine.home / name, ignore_errors=True)
            # The block may have been pruned, and then one member cannot prove the first result.
            outcome = signer.run_through(signer.company, *self._put(key))
            # A successor inherits only the ids of the last 24 hours.
            if outcome.status and self.genesis_of[key] != self._genesis():
                outcome.failed_with("expired")
            else:
                outcome.succeeded()

    def _genesis(self) -> bytes:
        return (self.life.companies[0].member_dir / "genesis.json").read_bytes()

    @staticmethod
    def _key_file(signer: Key) -> bytes:
        return (signer.machine.home / f"{signer.client}.key").read_bytes()

    @staticmethod
    def _put(key: str) -> list[str]:
        return ["submit", "put", key, "open", "--id", key]
