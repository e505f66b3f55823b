"""A person records visits with a private fee at a desk, and repeats each request after a step."""

import json
import urllib.error
import urllib.request
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ..companies import Company
from ..expect import DEADLINE_SECONDS, Violation, eventually, require, require_equal
from ..machines import Arguments, Service
from ..model import READERS_OUTPUTS
from ..world import Feature, Life

#: `Rulebook` declares this space for each company.
SPACE = """
[spaces.visits_{name}]
prefix = "visits/{name}/"
owner = "{name}"
writers = ["{name}/billing"]
fields = {{ day = "integer", fee = {{ type = "text", readers = ["{name}"] }} }}
"""

SETTINGS = """
listen = "127.0.0.1:0"
groups.staff = { write = ["*"] }
"""


class Desk(Service):
    """Has the key of the application, so that it stops and starts when that key is replaced."""

    def __init__(self, company: Company) -> None:
        super().__init__(company, "billing-desk", self._command)
        self.company, self.dir = company, company.dir / "desk"
        self.dir.mkdir()
        (self.dir / "desk.toml").write_text(SETTINGS)
        self._session: dict[str, str] = {}

    def _command(self) -> Arguments:
        (self.dir / "address").unlink(missing_ok=True)
        return [self.company.program, "desk", "start", *self.company.billing.options()]

    def resume(self) -> None:
        """Does what systemd would if the desk has started while the members were unavailable."""
        if self.process and self.process.poll() in (1, 3):
            self.kill()
        self.start()
        require((self.dir / "address").exists(), "the desk has no address yet")

    def sign_in(self) -> str:
        """Returns the person's pseudonym."""
        link = self.company.consortium("desk", "link", "Clerk", "--group", "staff").json()["link"]
        self._session = {}
        me = self.call("/v1/session", {"code": link.split("=")[-1]})
        self._session["X-CSRF-Token"] = me["csrf_token"]
        return str(me["person"])

    def call(self, path: str, body: object = None, key: str = "") -> Any:
        """Returns the response, which is a problem if the request has failed for good."""
        self.require_alive()
        url = (self.dir / "address").read_text().strip() + path
        data = None if body is None else json.dumps(body).encode()
        headers = self._session | {"Content-Type": "application/json", "Idempotency-Key": key}
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        request = urllib.request.Request(url, data, headers)
        try:
            response = opener.open(request, timeout=DEADLINE_SECONDS)
        except urllib.error.HTTPError as error:
            require(error.code < 500, f"{path} has the status {error.code}")
            return json.load(error)
        except OSError as error:
            raise Violation(f"{path}: {error}") from None

        with response:
            if cookie := response.headers["Set-Cookie"]:
                self._session["Cookie"] = cookie.split(";")[0]
            return json.load(response)


@dataclass
class Visit:
    key: str
    fields: dict[str, str]


class Desks(Feature):
    def __init__(self, life: Life) -> None:
        super().__init__(life)
        self._desk: Desk | None = None
        self._person = ""
        self._visits: list[Visit] = []
        self._is_restored = False

    def work(self) -> None:
        life = self.life
        life.await_level()
        desk = self._desk = self._desk or Desk(life.pick())
        if life.random.randrange(3) == 0:
            desk.kill()
        eventually(desk.resume)

        person = desk.sign_in()
        require(self._person in ("", person), f"{self._person} has become {person}")
        self._person = person

        # The journal is lost with a replaced key, and forgets a request after a week.
        for earlier in self._visits[-1:]:
            outcome = eventually(self._write, desk, earlier)
            require(outcome.get("code") in (None, "outcome_unknown", "changed"), str(outcome))
            # The desk cannot know whether the restore has kept the write.
            require("code" in outcome or not self._is_restored, f"the desk confirms {outcome}")
        self._is_restored = False

        fee = self._new_fee(desk.company)
        visit = Visit(life.unique("visit"), {"day": str(len(self._visits)), "fee": fee})
        outcome = eventually(self._write, desk, visit)
        require("height" in outcome, f"the desk has not written {visit.key}: {outcome}")
        self._visits.append(visit)

    def _new_fee(self, company: Company) -> str:
        """Only the company's own applications may have it as plain text."""

        def is_own_output(path: Path) -> bool:
            return path.parent == company.dir and path.name in READERS_OUTPUTS

        return self.life.model.new_secret(is_own_output)

    def _write(self, desk: Desk, visit: Visit) -> Any:
        space = f"visits_{desk.company.name}"
        change = {"action": "put", "space": space, "key": visit.key, "version": 0}
        body = {"changes": [change | {"fields": visit.fields}]}
        outcome = desk.call("/v1/writes", body, visit.key)
        require(outcome.get("code") != "not_found", "the desk lacks the newest rulebook")
        return outcome

    def check(self) -> None:
        if self._desk and self._visits:
            eventually(self._compare, self._desk)

    def _compare(self, desk: Desk) -> None:
        space = f"/v1/spaces/visits_{desk.company.name}"
        listed = {it["key"]: it.get("fields") for it in desk.call(f"{space}/records")["records"]}
        require_equal("the desk's list", listed, {it.key: it.fields for it in self._visits})

        for visit in self._visits[-2:]:
            versions = desk.call(f"{space}/history?key={visit.key}")["versions"]
            names = [signer.get("person_name") for it in versions for signer in it["signers"]]
            require(names == ["Clerk"], f"{visit.key} has the versions {versions}")
        require(desk.call("/health")["is_healthy"], "the desk is not healthy")

    def release(self, company: Company) -> None:
        if self._desk and self._desk.company is company:
            self._desk.remove()
            self._desk, self._person, self._visits = None, "", []

    def on_successor(self) -> None:
        self._is_restored = True
        if self._desk:
            self._desk.stop()
