"""Writes with ids are signed again after later steps, and must not execute a second time."""

import shutil

from ..companies import Key
from ..machines import Outcome
from ..world import Feature, Life


class Retries(Feature):
    def __init__(self, life: Life) -> None:
        super().__init__(life)
        #: The signer, the contents of its key file at the time, and the key that it wrote.
        self.written: list[tuple[Key, bytes, str]] = []
        #: The genesis file of the ledger on which each key was written.
        self.genesis_of: dict[str, bytes] = {}
        #: The writes that a key made just before the current step took its name away.
        self._of_retired_keys: list[tuple[Key, str]] = []
        #: The last write before the current step restored the ledger.
        self._before_restore: list[tuple[Key, str]] = []

    def work(self) -> None:
        life = self.life
        # Earlier formats protect an id only until the transaction expires.
        if life.format() < 4:
            return
        signer = life.random.choice(life.upgraded()).billing
        key = self._write(signer)
        self.written.append((signer, self._key_file(signer), key))
        self.genesis_of[key] = self._genesis()

    def before_retirement(self, key: Key) -> None:
        if key.client and self.life.format() >= 4:
            self._of_retired_keys.append((key, self._write(key)))

    def on_successor(self) -> None:
        self._before_restore = [(signer, key) for signer, _, key in self.written[-1:]]

    def check(self) -> None:
        """Repeats some writes. If one executes, the next comparison with the model fails."""
        self._check_new_keys()
        # No time passes during a restore, so the successor must know the id.
        while self._before_restore:
            self._retry(*self._before_restore.pop()).succeeded()
        self._check_old_write()

    def _check_new_keys(self) -> None:
        """An id passes to a key's replacement for a day, so only this step's writes are certain."""
        life = self.life
        may_be_pruned = any(it.settings().get("keep_hours") == 0 for it in life.companies)
        while self._of_retired_keys:
            signer, key = self._of_retired_keys.pop()
            if signer not in life.all_keys():
                continue
            outcome = self._retry(signer, key)
            # Without the block, the client cannot compare the two writes, and must refuse.
            if outcome.status and may_be_pruned:
                outcome.failed_with("cannot tell whether")
            else:
                outcome.succeeded()

    def _check_old_write(self) -> None:
        life = self.life
        # After a day, an id is known only under the key that signed it.
        valid = [
            (signer, key)
            for signer, key_file, key in self.written
            if signer in life.all_keys() and self._key_file(signer) == key_file
        ]
        if valid:
            signer, key = life.random.choice(valid)
            outcome = self._retry(signer, key)
            # A successor inherits only the ids of the last 24 hours.
            if outcome.status and self.genesis_of[key] != self._genesis():
                outcome.failed_with("expired")
            else:
                outcome.succeeded()

    def _write(self, signer: Key) -> str:
        """Writes a new key with an id, and then changes its value, so that a repetition shows."""
        key = self.life.unique("orders/order")
        signer.run(*self._put(key)).succeeded()
        self.life.model.record(key, "open")
        self.life.put(signer, {key: "paid"})
        return key

    def _retry(self, signer: Key, key: str) -> Outcome:
        """Signs the write of `key` again, as on a machine that has not saved the first attempt."""
        for name in ("ids", "ids-by-expiry"):
            shutil.rmtree(signer.machine.home / name, ignore_errors=True)
        # The block may have been pruned, and then one member cannot prove the first result.
        return signer.run_through(signer.company, *self._put(key))

    def _genesis(self) -> bytes:
        return (self.life.companies[0].member_dir / "genesis.json").read_bytes()

    @staticmethod
    def _key_file(signer: Key) -> bytes:
        return (signer.machine.home / f"{signer.client}.key").read_bytes()

    @staticmethod
    def _put(key: str) -> list[str]:
        return ["submit", "put", key, "open", "--id", key]
