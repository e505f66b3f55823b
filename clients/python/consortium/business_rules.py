"""The methods of `Client` for business rules, the rules behind a version, and dry runs."""

import json
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

from . import terms
from .agreement import agreed
from .answers import FoundRules, Provenance
from .disclosure import PRIVATE
from .encoding import Text, decode, part, raw, u
from .errors import need, rule_in
from .failed_key import choose, suspects
from .guard import Guard
from .interface import ClientInterface
from .listing import Listing
from .member import Member
from .operations import STAND_IN
from .records import Moment, Query, stand_in
from .results import Result, code_name
from .sealing import Blanker
from .terms import Step, Transaction


@dataclass(frozen=True)
class DryRun:
    """The verdict of f + 1 members, or of all if fewer are listed. It has no proof."""

    code: int
    value: bytes
    height: int
    key: bytes | None = None
    """The key at which the transaction would be rejected, if one key is at fault."""

    @property
    def would_pass(self) -> bool:
        return self.code == 0

    @property
    def code_name(self) -> str:
        return code_name(self.code)

    @property
    def rule(self) -> str | None:
        """The message of the rule that would reject the transaction."""
        return rule_in(self.code_name, self.value)


def rules(self: ClientInterface, prefix: Text, at: Moment | None = None) -> FoundRules:
    """Returns the rules that the space with exactly this prefix has, or had at the moment `at`."""
    return Listing[FoundRules](self, Query("rules", raw(prefix), at=at)).first.items[0]


def set_rules(
    self: ClientInterface,
    prefix: Text,
    rules: Mapping[str, str],
    *,
    replaces: int | None = None,
    id: str | None = None,
) -> Result:
    """Replaces all rules of a space, if its rule set still has the number `replaces`.

    `rules` maps messages to expressions, as a rule file does.
    """
    encoded = terms.rule_set(rules)
    if replaces is None:
        # A repeated call must not replace the set that the first call has made.
        if saved := (terms.describe(self._saved_operation(id)) or {}).get("set_rules"):
            replaces = int(saved["replaces"])
        else:
            current = self.rules(prefix).rule_set
            replaces = current.number if current else 0
    return self.submit(terms.SET_RULES + part(prefix) + u(32, replaces) + part(encoded), id=id)


def provenance(self: ClientInterface, key: Text, version: int | None = None) -> Provenance | None:
    """Returns one version of `key` with its signers and rules, or None if it has no such one."""
    return next(iter(Listing[Provenance](self, Query("provenance", raw(key), version))), None)


def dry_run(
    self: ClientInterface,
    changes: Mapping[Any, Text | None],
    *,
    if_value: Mapping[Any, Text | None] | None = None,
    if_version: Mapping[Any, int] | None = None,
    signer: str | None = None,
) -> DryRun:
    """Asks the members whether a transaction would succeed now. `signer` is a name or a key."""
    given = Transaction.of(changes, if_value, if_version)
    public = tuple(it for it in given.steps if not it.key.startswith(PRIVATE))
    guard = Guard(self)
    prefixes = tuple(it.prefix for it in guard.inspect(public))
    guard.keep_out_private_fields(public)

    def hide(step: Step) -> Step:
        is_plain = step.value is not None and not STAND_IN.fullmatch(step.value)
        is_hidden = is_plain and step.key.startswith(prefixes)
        return replace(step, value=stand_in(step.key, bytes(32), b"")) if is_hidden else step

    hidden = Transaction(tuple(map(hide, given.conditions)), tuple(map(hide, given.changes)))
    operation = Blanker(self).seal(hidden.to_bytes()).hex()
    body = json.dumps({"signer": signer or self._own_key().public, "operation": operation}).encode()

    def ask(member: Member, seconds: float) -> tuple[tuple[int, bytes, bytes | None], int]:
        told = member.ask("/v1/dry-run", seconds, "POST", body, "application/json")
        code, height = told["result"]["code"], told["height"]
        is_typed = type(code) is int and type(height) is int
        need(is_typed and code >= 0, "the result of the dry run is malformed")
        reason = decode(told["result"]["value"], told["result"]["encoding"])
        found, named = suspects(given, code_name(code), reason), told.get("failed", {}).get("index")
        return (code, reason, choose(given, found, [named])), height

    needed = self._members.convincing(self.genesis.seats)
    (code, reason, key), height = agreed(self._members, needed, self._seen, ask)
    return DryRun(code, reason, height, key)
