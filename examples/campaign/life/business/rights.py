"""Every key reads exactly what the model allows, and a retired key has no rights left."""

from ..companies import Company
from ..expect import eventually, require, require_equal
from ..model import RetiredKey, readable_entries
from ..world import Feature


class Rights(Feature):
    _retired_checked = 0

    def check(self) -> None:
        life = self.life
        for key in life.all_keys():
            found = readable_entries(key.run("list", "").listing())
            require_equal(f"as {key.name} reads it", found, life.model.visible_to(key))
        for company in life.companies:
            self._check_tokens(company)
        retired, checked = life.model.retired, self._retired_checked
        for copy in retired[checked:]:
            for member in life.companies:
                eventually(self._check_refused, copy, member)
            self._check_powerless(copy, life.pick())
        self._check_again(life.random.sample(retired[:checked], min(checked, 1)))
        self._retired_checked = len(retired)

    def audit(self) -> None:
        self._check_again(self.life.model.retired)

    def _check_again(self, keys: list[RetiredKey]) -> None:
        for key in keys:
            self._check_refused(key, self.life.pick())
            self._check_powerless(key, self.life.pick())

    def _check_tokens(self, company: Company) -> None:
        status, _ = company.request("/v1/list", token="")
        require(status == 401, f"{company.name} responds to a stranger with {status}")
        for number in range(1, company.tokens_issued + 1):
            status = company.monitor_with(number)
            expected = 200 if number == company.tokens_issued else 401
            require(status == expected, f"{company.name} responds to token {number} with {status}")

    def _check_refused(self, key: RetiredKey, member: Company) -> None:
        read = key.machine.consortium("get", "till/0", *self.life.options_of(key, member))
        read.failed_with("error: refused")

    def _check_powerless(self, key: RetiredKey, member: Company) -> None:
        """Even with a member's help, the key can neither write nor decrypt anything new."""
        former, run = key.former, key.machine.consortium
        options = self.life.options_with_help(key, member)
        write = run("submit", "put", "retired", "1", *options)
        write.failed_with("error: refused")
        # A successor has never seen the key, and rightly treats it as a stranger.
        if (key.machine.dir / "genesis.json").read_bytes() == self.life.genesis.read_bytes():
            require("client admit" not in write.messages, f"the advice does not fit: {write}")
        readable = readable_entries(run("list", "_private/", *options).listing())
        leaked = [name for name, it in readable.items() if it.value not in key.known]
        require(not leaked, f"a retired key of {former.name} decrypts {leaked}")
