"""The guesses with which a client protects secrets if the rulebook does not have edition 2.

Such a ledger takes a value for any key, lists public fields only in a rule, and does not count
erasures. Edition 2 needs the search for near misses only for a key without a value, which may be a
hidden name with a mistyped prefix. docs/use/older-ledgers.md explains the limits.
"""

import json
import re
from collections.abc import Callable, Mapping

from . import private_fields, terms
from .disclosure import PRIVATE, SEALED_STAND_IN, ConfidentialError
from .erasure_counts import count_key
from .errors import AccessError, Refused
from .fields import fields_of
from .interface import ClientInterface
from .invisible import printable, quoted
from .near_miss import Match, as_private, is_far_from_protected, looks_private, matches, search
from .records import Query
from .space_search import Found, Spaces, path_of

PUBLIC_MESSAGE = "private and unknown fields must not be sent as plain text"
PUBLIC_EXPRESSION = re.compile(r'new == null \|\| new\.all\(f, f in (\["\w+"(?:, "\w+")*\])\)')


class FirstEdition:
    """Checks the keys and values of one call against the `spaces` that it has read."""

    def __init__(
        self,
        client: ClientInterface,
        spaces: Spaces,
        hides_names: Callable[[Found], bool | None],
        warn: Callable[[str], None],
    ) -> None:
        self._client = client
        self._spaces = spaces
        self._hides_names = hides_names
        self._warn = warn
        self._public_fields: dict[bytes, list[str] | None] = {}

    def keep_out_private_fields(self, space: Found, key: bytes, value: bytes) -> None:
        """Raises if `value` has more than the fields that the rules of `space` list as public."""
        public = self._public_fields_of(space)
        marked = f"the space {quoted(space.prefix)} has private fields"
        if public is None:
            raise private_fields.unsupported(f"{marked}, but no rule lists its public ones")
        if not private_fields.has_only(value, public):
            raise private_fields.unsupported(
                f"{marked}, and the value for {quoted(key)} is not a JSON object with "
                f"only the public ones ({', '.join(public)})"
            )

    def _public_fields_of(self, space: Found) -> list[str] | None:
        if space.prefix not in self._public_fields:
            rules = self._spaces.rules(space.prefix)
            self._public_fields[space.prefix] = public_fields(rules)
        return self._public_fields[space.prefix]

    def near_miss(
        self, key: bytes, value: bytes | None = None, *, is_update: bool = False
    ) -> str | None:
        """Describes the space with secrets that `key` nearly matches, if any.

        If `is_update` is set, `value` may have only the fields that change.
        """
        own = self._spaces.covering(key)
        # Any member could create the space `/_private/` to collect mistyped secrets. Other keys
        # that have a space get at most a warning, which is not worth further requests.
        is_at_home = own and not looks_private(key)
        if own and (key.startswith(PRIVATE) or (is_at_home and own.forgettable)):
            return None
        for found in search(self._spaces, key, 0) if is_at_home else matches(self._spaces, key):
            # The names of two spaces can begin alike, as `orders/` and `orders_eu/` do.
            if found.lacks_slash and own:
                continue

            space, typed = found.space, quoted(found.typed)
            is_public = self._hides_names(space) is None
            if is_public and not space.has_secrets:
                continue

            kind = "forgettable space" if is_public else "confidential space"
            risk = "cannot be erased"
            if is_public and space.has_private_fields:
                kind, risk = "space with private fields", "are public"
            near = f"nearly matches the {kind} {quoted(space.prefix)}"
            if not (is_public and (own or self._is_in_use(key, found))):
                return mistyped(key, near, found.meant)
            # Any member can put an entry under the mistyped prefix, so that excuses no record.
            if not own and self._is_record_of(space, value, is_update=is_update):
                return mistyped(key, near, found.meant)
            self._warn(f"{typed} {near}, but values under {typed} {risk}")
        # The rest of the key may be mistyped too, and a narrow token sees no confidential space.
        meant = as_private(key)
        if meant and (self._spaces.is_scoped or self._spaces.continues(PRIVATE)):
            return mistyped(key, "nearly matches '_private/'", meant)
        return None

    def refuse_near_miss(
        self, key: bytes, value: bytes | None = None, *, is_update: bool = False
    ) -> None:
        if self._client._allows_near_misses or is_far_from_protected(self._spaces, key):
            return
        if what := self.near_miss(key, value, is_update=is_update):
            advice = "correct the key, or create the client with allow_near_miss=True"
            raise Refused(422, "near_miss", f"{what}: {advice}")

    def _is_record_of(self, space: Found, value: bytes | None, *, is_update: bool) -> bool:
        """Returns whether `value` looks like a record of `space` with a non-public field."""
        if value is None or not space.has_private_fields:
            return False
        if field_names(value) is None:
            return False

        # If the public fields are unknown or hidden from this token, any object may be a record.
        try:
            public = self._public_fields_of(space)
        except AccessError:
            return True
        if public is None:
            return True
        return looks_like_record(value, public, is_update=is_update)

    def _is_in_use(self, key: bytes, found: Match) -> bool:
        """Returns whether the owner of the space could not have taken the prefix as typed.

        It must not be able to block that prefix with a look-alike either.
        """
        # One stray key, such as `invoices13`, must not excuse others.
        if found.lacks_slash and not found.typed.endswith(b"/"):
            return False

        name = key.partition(b"/")[0]
        is_foreign = name != found.space.prefix.partition(b"/")[0]
        return (
            self._spaces.is_listed(path_of("list", found.typed), "entries")
            or self._spaces.is_listed(path_of("spaces", found.typed), "spaces")
            or (is_foreign and self._spaces.is_listed("/v1/signers", "signers", printable(name)))
        )


def mistyped(key: bytes, near: str, meant: bytes) -> str:
    return f"the key {quoted(key)} {near} (did you mean {quoted(meant)}?), so nothing was sent"


def public_fields(rules: Mapping[str, str]) -> list[str] | None:
    """Returns the fields that may be sent as plain text, or None if the rules do not list them."""
    found = PUBLIC_EXPRESSION.fullmatch(rules.get(PUBLIC_MESSAGE, ""))
    return json.loads(found[1]) if found else None


def looks_like_record(value: bytes, public: list[str], *, is_update: bool) -> bool:
    """Returns whether `value` looks like a record that has more than its `public` fields."""
    names = field_names(value)
    if names is None:
        return False

    # An update often names nothing but the private field.
    has_public = any(name in public for name in names)
    return (has_public or is_update) and not private_fields.has_only(value, public)


def field_names(value: bytes) -> list[str] | None:
    """Returns the names of the fields, or None unless `value` is a JSON object."""
    try:
        return list(fields_of(value.decode()))
    except ValueError:
        return None


def refuse_restorations(client: ClientInterface, sealed: terms.Transaction) -> None:
    """Raises if the terms require a version that has been erased, and write its key again.

    An erasure keeps the version, so the ledger would execute them.
    """
    erasable_keys = {
        step.key for step in sealed.changes if step.value and SEALED_STAND_IN.fullmatch(step.value)
    }
    for step in dict.fromkeys(sealed.conditions):
        if not step.version or step.key not in erasable_keys:
            continue
        # Terms that state a count of erasures write the key again on purpose.
        if any(other.key == count_key(step.key) for other in sealed.conditions):
            continue

        page = client.page(Query("history", step.key, step.version, 1))
        if any(entry.state == "forgotten" for entry in page.items):
            what = f"the terms require a version of {step.key!r} that has been erased"
            advice = "To write the record again on purpose, delete it first"
            raise ConfidentialError("forgotten", f"{what}, and could restore it. {advice}")
