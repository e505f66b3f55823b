"""The state of one life, which the steps and the features share."""

import random
import shutil
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

from . import manual
from .companies import Company, Key
from .expect import eventually, require
from .machines import Machine, Outcome, Site
from .model import Model, RetiredKey
from .questions import Questions

F = TypeVar("F", bound="Feature")
T = TypeVar("T")

#: The assumed duration of a command that has not run yet.
COMMAND_SECONDS = 1.0


@dataclass
class Options:
    seed: int
    program: Path
    old: Path | None
    archive: str | None
    interrupt_percent: int
    has_rulebook: bool

    @property
    def favours_departures(self) -> bool:
        """Every twentieth life replaces all its founders, which rarely happens by chance."""
        return self.seed % 20 == 0


class Feature:
    """A part of the business. The life calls these methods, and most features need only two."""

    def __init__(self, life: "Life") -> None:
        self.life = life

    def welcome(self, company: Company) -> None:
        """Sets the feature up for a founder or a new member."""

    def work(self) -> None:
        """Does a day's business after a step, and records it in the model."""

    def check(self) -> None:
        """Compares the product with the model, after all features have worked."""

    def audit(self) -> None:
        """Makes the checks that are too costly for any day but the last."""

    def meanwhile(self) -> None:
        """Starts some work that overlaps with the next command of a procedure."""

    def release(self, company: Company) -> None:
        """Ends whatever depends on a company that is about to go."""

    def before_retirement(self, key: Key) -> None:
        """Uses a key for the last time, before it is replaced or loses its name."""

    def on_successor(self) -> None:
        """Continues on a ledger that was restored from the archive."""

    def close(self) -> None:
        """Stops the servers that must not simply be killed."""


class Life:
    def __init__(self, site: Site, options: Options) -> None:
        self.site, self.options = site, options
        self.random = random.Random(options.seed)
        self.model = Model()
        self.questions = Questions(options.seed)
        #: Whether today's checks cover everything of which they usually take a sample.
        self.is_thorough = False
        #: The current members, oldest first.
        self.companies: list[Company] = []
        self.features: list[Feature] = []
        self.genesis = site.root / "ledger" / "genesis.json"
        #: How long each command has taken, so that an interruption can hit any of its phases.
        self._seconds: dict[str, float] = {}
        self._serial = 0

    def unique(self, stem: str) -> str:
        self._serial += 1
        return f"{stem}{self._serial}"

    def sample(self, items: list[T], count: int) -> list[T]:
        """Draws at most `count` items to check, or all of them on a thorough day."""
        if self.is_thorough:
            return list(items)
        return self.random.sample(items, min(count, len(items)))

    def feature(self, kind: type[F]) -> F:
        return next(it for it in self.features if isinstance(it, kind))

    def has(self, kind: type[Feature]) -> bool:
        return any(isinstance(it, kind) for it in self.features)

    def all_keys(self) -> list[Key]:
        return [key for company in self.companies for key in company.all_keys]

    def upgraded(self) -> list[Company]:
        return [it for it in self.companies if not it.old_program]

    def format(self) -> int:
        return int(self.upgraded()[0].ask("/v1/upgrade")["rules"]["format"])

    def partners(self, company: Company) -> list[Company]:
        return [it for it in self.companies if it is not company]

    def pick(self, besides: Company | None = None) -> Company:
        """Draws a company that runs the release which the manual describes."""
        return self.random.choice([it for it in self.upgraded() if it is not besides])

    def voters(self, besides: Company | None = None) -> list[Company]:
        """Draws the n - f members whose votes pass a ballot."""
        count = len(self.companies)
        candidates = [it for it in self.companies if it is not besides]
        return self.random.sample(candidates, count - (count - 1) // 3)

    def new_machine(self, name: str) -> Machine:
        machine = Machine(self.site, name, self.options.program)
        self.send_genesis(machine)
        return machine

    def send_genesis(self, machine: Machine) -> None:
        for path in self.genesis.parent.glob("genesis.*"):
            shutil.copy(path, machine.dir)

    def follow(self, block: manual.Block, machine: Machine, **values: str) -> Outcome:
        """Runs a block of the manual, and returns the outcome of the last command with output."""
        outcomes = []
        for line in block:
            for feature in self.features:
                feature.meanwhile()
            delay = None
            is_drawn = self.site.random.randrange(100) < self.options.interrupt_percent
            if is_drawn and manual.is_repeatable(line):
                delay = self.site.random.uniform(0, self._seconds.get(line, COMMAND_SECONDS))
            outcomes.append(manual.execute(line, machine, values, delay))
            self._seconds[line] = max(self._seconds.get(line, 0), outcomes[-1].seconds)
        return next((it for it in reversed(outcomes) if it.output), outcomes[-1])

    def follow_as(self, block: manual.Block, key: Key, **values: str) -> None:
        """Runs a block in a shell whose variables select the ledger and the key."""
        options = [str(it) for it in key.options()]
        for option, value in zip(options[::2], options[1::2], strict=True):
            values["CONSORTIUM_" + option[2:].upper().replace("-", "_")] = value
        self.follow(block, key.machine, **values)

    def stop_clients(self, pattern: str = "*-*") -> None:
        """Stops some services everywhere, by default all except for the members."""
        for company in self.companies:
            for service in company.matching(pattern):
                service.stop()

    def put(self, signer: Key, entries: dict[str, str]) -> None:
        lines = "".join(f"put {key} '{value}'\n" for key, value in entries.items())
        signer.run("submit", "-", stdin=lines).succeeded()
        for key, value in entries.items():
            self.model.record(key, value)

    def retire(self, key: Key) -> None:
        """Keeps a copy of a key that is about to lose its rights."""
        for feature in self.features:
            feature.before_retirement(key)
        machine = self.new_machine(self.unique("retired"))
        if key.client:
            shutil.copy(key.machine.home / f"{key.client}.key", machine.home)
        else:
            machine.member_dir.mkdir(mode=0o700)
            (machine.member_dir / "member.toml").write_text(f'name = "{key.name}"\n')
            for name in ("identity.key", "genesis.json", "members.json"):
                for path in key.company.member_dir.glob(name):
                    shutil.copy(path, machine.member_dir)
        known = {it.value for it in self.model.visible_to(key).values()}
        self.model.retired.append(RetiredKey(key, machine, known))

    def options_of(self, key: RetiredKey, member: Company) -> list[str]:
        options = ["--api", member.url, "--genesis", str(self.genesis)]
        if key.former.client:
            return [*options, "--key", key.former.client]
        return [*options, "--dir", "member", "--as", key.former.name]

    def options_with_help(self, key: RetiredKey, member: Company) -> list[str]:
        """Returns the options with which a retired key uses the token of a member's operator."""
        certificate = member.member_dir / "api.crt"
        if not certificate.exists():
            certificate = member.member_dir / "api-auto.crt"
        token = member.member_dir / "operator.token"
        return [*self.options_of(key, member), "--ca", str(certificate), "--token-file", str(token)]

    def await_level(self) -> int:
        """Waits until all running members have the newest block, and returns its height."""

        def height(company: Company, least: int) -> int:
            found: int = company.ask("/v1/status").get("height", -1)
            require(found >= least, f"{company.name} stays at height {found}, below {least}")
            return found

        running = [it for it in self.companies if it.member.process]
        newest = max(eventually(height, it, 0) for it in running)
        for company in running:
            eventually(height, company, newest)
        return newest
