"""Recognises the records that have private fields, as docs/reference/private-fields.md specifies.

This client neither encrypts private fields nor checks their rules. It only has to tell which
values are safe to send, and which groups of private fields a record has.
"""

import json
import re
from collections.abc import Mapping

from .errors import Refused
from .fields import fields_of
from .invisible import quoted

MARK = "#private-fields"
"""A space that has this among its writers has private fields."""
PARTS_FIELD = "_private"
"""The field of a public record that maps each group to the reference of its encrypted part."""
TOTALS_MARK = "_totals"
"""A space that has this among its declared fields has private rules that read a total."""
ADVICE = "for private fields, use the Rust client, the command line or the desk's HTTP API"
REFERENCE = re.compile(r"[^/,]+/([^/,]+(?:,[^/,]+){0,3})/[0-9a-f]{32}")
FIELD_SPACES = re.compile(rb"_private/[^/]+/_fields/")
PUBLIC_MESSAGE = "private and unknown fields must not be sent as plain text"
PUBLIC_EXPRESSION = re.compile(r'new == null \|\| new\.all\(f, f in (\["\w+"(?:, "\w+")*\])\)')


def need_public(key: bytes, value: bytes, rules: Mapping[str, str]) -> None:
    """Raises if `value` has more than the fields that the `rules` of its space list as public."""
    found = PUBLIC_EXPRESSION.fullmatch(rules.get(PUBLIC_MESSAGE, ""))
    marked = f"the space of {quoted(key)} has private fields"
    if not found:
        raise unsupported(f"{marked}, but no rule lists its public ones")

    public = json.loads(found[1])
    if not has_only(value, public):
        why = f"the value is not a JSON object with only the public ones ({', '.join(public)})"
        raise unsupported(f"{marked}, and {why}")


def has_only(value: bytes, public: list[str]) -> bool:
    """Returns whether `value` is a JSON object with nothing but `public` fields and references."""
    try:
        fields = fields_of(value.decode())
    except ValueError:
        return False
    if PARTS_FIELD in fields and parties_by_group(fields[PARTS_FIELD].value) is None:
        return False
    return all(name in public for name in fields)


def groups_in(value: bytes) -> dict[str, tuple[str, ...]]:
    """Returns the parties of each group of private fields that a public record refers to."""
    try:
        parts = fields_of(value.decode()).get(PARTS_FIELD)
    except ValueError:
        return {}
    return (parts and parties_by_group(parts.value)) or {}


def parties_by_group(text: str) -> dict[str, tuple[str, ...]] | None:
    """Reads the JSON of `PARTS_FIELD`. Returns None if it has anything but references."""
    parts = json.loads(text, parse_int=str)
    if not isinstance(parts, dict):
        return None

    groups = {}
    for group, reference in parts.items():
        found = REFERENCE.fullmatch(reference) if isinstance(reference, str) else None
        if not found:
            return None
        groups[group] = tuple(found[1].split(","))
    return groups


def is_part(key: bytes) -> bool:
    """Returns whether `key` lies among the encrypted parts of records."""
    return FIELD_SPACES.match(key) is not None


def unsupported(what: str) -> Refused:
    """Returns the error for a write that needs another client. `what` must not quote a value."""
    return Refused(422, "private_field", f"{what}, so nothing was sent: {ADVICE}")
