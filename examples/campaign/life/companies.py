"""A company with its member, and the keys that act for it."""

import http.client
import json
import re
import ssl
import tomllib
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .expect import DEADLINE_SECONDS, Violation, eventually, require
from .machines import API_PORT, MEMBER_PORT, Arguments, Machine, Outcome, Service, Site

#: The commands under test authenticate the members. The campaign's own requests only observe.
UNVERIFIED = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
UNVERIFIED.check_hostname = False
UNVERIFIED.verify_mode = ssl.CERT_NONE

#: This share of the clients' short commands find all members, as in the manual. The others use only
#: their company's member, which checks that member's own responses and saves most TLS handshakes.
DISCOVERY_PERCENT = 25


class Company(Machine):
    """A member's machine, which also runs the company's application `billing`."""

    def __init__(self, site: Site, name: str, program: Path) -> None:
        super().__init__(site, name, program)
        self.host = site.new_host()
        self._connection = self._connect()
        self.is_founder = False
        #: The previous release that the member runs until it is upgraded.
        self.old_program: Path | None = None
        #: The day on which the "certificate" and the "token" expire, if the member has them.
        self.expiry_days: dict[str, int] = {}
        self.tokens_issued = 0
        self.identity = Key(self, None, self)
        self.billing = Key(self, "billing", self)
        self.employees: list[Key] = []
        self.member = Service(self, "consortium", self._start_command)
        # Small log files are pruned sooner, and the members share a few processors.
        self.variables["CONSORTIUM_LOG_FILE_MIB"] = "8"
        self.variables["CONSORTIUM_PROGRESS_TIMEOUT_LEAST_MS"] = "1000"

    def _start_command(self) -> Arguments:
        return [self.old_program or self.program, "start", "--dir", self.member_dir]

    @property
    def address(self) -> str:
        return f"{self.host}:{MEMBER_PORT}"

    @property
    def url(self) -> str:
        return f"https://{self.host}:{API_PORT}"

    @property
    def all_keys(self) -> list["Key"]:
        return [self.identity, self.billing, *self.employees]

    def operate(self, *arguments: str | Path) -> Outcome:
        return self.consortium(*arguments, "--dir", self.member_dir)

    def settings(self) -> dict[str, Any]:
        return tomllib.loads((self.member_dir / "member.toml").read_text())

    def configure(self, **settings: object) -> None:
        path = self.member_dir / "member.toml"
        text = path.read_text()
        for name, value in settings.items():
            text = f"{name} = {json.dumps(value)}\n" + re.sub(f"(?m)^{name} = .*\n", "", text)
        path.write_text(text)

    def request(self, path: str, token: str, body: object = None) -> tuple[int, bytes]:
        self.member.require_alive()
        headers = {"Content-Type": "application/json"}
        if token:
            headers["Authorization"] = f"Bearer {token.strip()}"
        if self._connection.host != self.host:
            self._connection = self._connect()
        method, text = ("POST", json.dumps(body)) if body else ("GET", None)
        # The first attempt fails if the member has restarted since the previous request.
        for _ in range(2):
            try:
                self._connection.request(method, path, text, headers)
                response = self._connection.getresponse()
                return response.status, response.read()
            except (OSError, http.client.HTTPException) as error:
                self._connection.close()
                problem = f"{self.name} does not respond to {path}: {error}"
        raise Violation(problem)

    def _connect(self) -> http.client.HTTPSConnection:
        return http.client.HTTPSConnection(
            self.host, API_PORT, timeout=DEADLINE_SECONDS, context=UNVERIFIED
        )

    def ask(self, path: str, body: object = None) -> Any:
        """Sends a request as the operator, which is much cheaper than running a command."""
        token = self.member_dir / "operator.token"
        status, text = self.request(path, token.read_text() if token.exists() else "", body)
        require(status == 200, f"{self.name} responds to {path} with {status}: {text[:600]!r}")
        return json.loads(text) if text.startswith(b"{") else text

    def monitor_with(self, token_number: int) -> int:
        """Returns the HTTP status that a monitoring system gets with one of the issued tokens."""
        token = (self.dir / f"monitor-{token_number}.token").read_text()
        return self.request("/v1/health", token)[0]

    def alerts(self) -> list[str]:
        """Returns the series that raise the alerts about problems and about jobs."""
        raised = (
            r"^consortium_(?:(?:warnings|problems)\{.*\} [1-9]\d*|job_healthy\{.*\} 0(?:\.0)?)$"
        )
        return re.findall(raised, self.ask("/metrics").decode(), re.M)

    def require_alert(self, subject: str) -> None:
        alerts = self.alerts()
        require(subject in str(alerts), f"{self.name} has no alert on '{subject}', only: {alerts}")

    def await_ready(self) -> None:
        eventually(self.ask, "/readyz?verbose")

    def await_warning(self, subject: str) -> str:
        """Waits until `status --check` calls for a person, and mentions `subject`."""

        def check() -> str:
            outcome = self.operate("status", "--check")
            problems = json.loads(outcome.output)["problems"]
            is_told = outcome.status in (1, 2) and subject in str(problems)
            require(is_told, f"{self.name} is not warned about '{subject}', only: {problems}")
            return next(str(it) for it in problems if subject in str(it))

        return eventually(check)

    def retire_job(self, command: str) -> None:
        """Follows the advice in the warning about a job that was stopped for good."""
        warning = self.await_warning("--retire")
        require(command in warning, f"{self.name} is warned about another job: {warning}")
        self.operate("status", "--retire", re.findall(r"--retire (\S+)", warning)[0]).succeeded()


@dataclass(eq=False)
class Key:
    """The current key of a name, which is the member's identity if `client` is `None`."""

    company: Company
    client: str | None
    machine: Machine

    @property
    def name(self) -> str:
        return f"{self.company.name}/{self.client}" if self.client else self.company.name

    def public_key(self) -> str:
        signers = self.company.ask("/v1/signers")["signers"]
        return str(next(it["key"] for it in signers if it["name"] == self.name))

    def options(self) -> Arguments:
        company = self.company
        if not self.client:
            return ["--dir", company.member_dir, "--as", company.name]
        return ["--key", self.client, "--genesis", "genesis.json", "--api", company.url]

    def run(self, *arguments: str | Path, stdin: str = "") -> Outcome:
        discovers = self.machine.site.random.randrange(100) < DISCOVERY_PERCENT
        is_direct = self.client and not discovers
        options = [*self.options(), *(["--no-discovery"] if is_direct else [])]
        return self.machine.consortium(*arguments, *options, stdin=stdin)

    def run_through(self, member: Company, *arguments: str | Path) -> Outcome:
        """Runs a client's command that finds all members from the address of any one."""
        options = ["--key", str(self.client), "--genesis", "genesis.json", "--api", member.url]
        return self.machine.consortium(*arguments, *options)
