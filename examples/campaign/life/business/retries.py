"""Writes with ids are signed again after later steps, and must not execute a second time."""

import shutil
from dataclasses import dataclass

from ..companies import Key
from ..expect import require
from ..machines import Outcome
from ..model import is_modelled
from ..world import Feature, Life

#: A thorough day repeats all remembered writes, with one command for each.
WRITES_MAX = 12


@dataclass(eq=False)
class Write:
    signer: Key
    #: The key, which also serves as the id.
    key: str
    value: str
    #: The contents of the signer's key file at the time.
    key_file: bytes
    day: int
    #: The height of the block in which it executed.
    height: int = 0
    #: How often the ledger has been restored since.
    restores: int = 0


class Retries(Feature):
    def __init__(self, life: Life) -> None:
        super().__init__(life)
        self._written: list[Write] = []
        #: The writes that a key made just before the current step took its name away.
        self._of_retired_keys: list[Write] = []

    def work(self) -> None:
        self._remember(self._write_order(self.life.pick().billing))

    def write(self, signer: Key, key: str, value: str) -> None:
        """Writes a new key for another feature, and repeats that write after later steps."""
        self._remember(self._write(signer, key, value))

    def before_retirement(self, key: Key) -> None:
        if key.client:
            self._of_retired_keys.append(self._write_order(key))

    def on_successor(self) -> None:
        for write in self._written:
            write.restores += 1

    def check(self) -> None:
        self._check_new_keys()

        # After a day, an id is known only under the key that signed it.
        keys = self.life.all_keys()
        self._written = [
            it for it in self._written if it.signer in keys and _key_file(it.signer) == it.key_file
        ]
        for write in self.life.sample(self._written, 1):
            self._check_old_write(write)

    def _check_new_keys(self) -> None:
        """An id passes to a key's replacement for a day, so only this step's writes are certain."""
        life = self.life
        while self._of_retired_keys:
            write = self._of_retired_keys.pop()
            if write.signer not in life.all_keys():
                continue
            outcome = self._retry(write)
            # Without the block, the client cannot compare the two writes, and must refuse.
            if outcome.status and self._may_be_pruned():
                outcome.failed_with("cannot tell whether")
            else:
                outcome.succeeded()

    def _may_be_pruned(self) -> bool:
        return any(it.settings().get("keep_hours") == 0 for it in self.life.companies)

    def _announced_errors(self, write: Write) -> list[str]:
        """Returns the errors that the manual allows instead of the first result."""
        errors = []
        # A successor inherits only the ids of the last 24 hours.
        if write.restores and write.day != self.life.site.days_ahead:
            errors.append("expired")

        # Without its block, a write may have to be rebuilt from a history that has been closed.
        is_secret = write.key.startswith("_private/")
        is_block_gone = write.restores or self._may_be_pruned()
        if "closed/" in write.key and (write.restores > 1 or (is_secret and is_block_gone)):
            errors.append("cannot tell whether")
        return errors

    def _check_old_write(self, write: Write) -> None:
        outcome = self._retry(write)
        if outcome.status and (errors := self._announced_errors(write)):
            outcome.failed_with(*errors)
            return

        # The result has no height if its block is gone.
        height = outcome.json().get("height")
        require(height in (None, write.height), f"{write.key} has executed again: {outcome}")

    def _remember(self, write: Write) -> None:
        if len(self._written) >= WRITES_MAX:
            self._written.remove(self.life.random.choice(self._written[1:]))
        self._written.append(write)

    def _write_order(self, signer: Key) -> Write:
        """Changes the value afterwards, so that a repetition also shows in the model."""
        write = self._write(signer, self.life.unique("orders/order"), "open")
        self.life.put(signer, {write.key: "paid"})
        return write

    def _write(self, signer: Key, key: str, value: str) -> Write:
        life = self.life
        write = Write(signer, key, value, _key_file(signer), life.site.days_ahead)
        write.height = _submit(write).json()["height"]
        if is_modelled(key):
            life.model.record(key, value)
        return write

    def _retry(self, write: Write) -> Outcome:
        """Signs the write again, as on a machine that has not saved the first attempt."""
        for name in ("ids", "ids-by-expiry"):
            shutil.rmtree(write.signer.machine.home / name, ignore_errors=True)
        return _submit(write)


def _submit(write: Write) -> Outcome:
    signer, command = write.signer, ["submit", "put", write.key, write.value, "--id", write.key]
    if not signer.client:
        return signer.run(*command)
    # A forgettable value must reach several members, and so must a retry whose block is pruned.
    return signer.run_through(signer.company, *command)


def _key_file(signer: Key) -> bytes:
    if not signer.client:
        return (signer.company.member_dir / "identity.key").read_bytes()
    return (signer.machine.home / f"{signer.client}.key").read_bytes()
