"""Sets the top-level fields of a JSON object exactly as members do, and changes no other byte.

The client needs this for confidential and forgettable records, which members cannot read. A record
is never parsed and written again, because that would change its exact decimals.
"""

import json
import re
from typing import NamedTuple, NoReturn

from .errors import Refused

TOKEN = re.compile(r'"[^"\\]*(?:\\.[^"\\]*)*"|[{}\[\],:]|[^\s"{}\[\],:]+')
DEPTH_MAX = 32


class Field(NamedTuple):
    quoted_name: str
    value: str
    """The value as it is written."""
    end: int
    """The offset after the value."""


def fields_of(text: str) -> dict[str, Field]:
    """Returns the fields by their names. Raises `ValueError` unless rules could read the object."""

    def refuse(constant: str) -> NoReturn:
        raise ValueError(f"{constant} is not JSON")

    try:
        parsed = json.loads(text, parse_int=str, parse_float=str, parse_constant=refuse)
    except RecursionError:
        raise ValueError("the JSON is nested too deeply") from None
    if not isinstance(parsed, dict):
        raise ValueError("the JSON is not an object")

    fields: dict[str, Field] = {}
    names: list[set[str]] = []
    tokens = list(TOKEN.finditer(text))
    name_at = None
    for at, token in enumerate(tokens):
        word = token[0]
        if word in (",", "}") and len(names) == 1 and name_at is not None:
            quoted_name = tokens[name_at][0]
            end = tokens[at - 1].end()
            value = text[tokens[name_at + 2].start() : end]
            fields[json.loads(quoted_name)] = Field(quoted_name, value, end)

        if word in ("{", "["):
            names.append(set())
            if len(names) > DEPTH_MAX:
                raise ValueError("the JSON is nested too deeply")
        elif word in ("}", "]"):
            names.pop()
        elif word == ":":
            name = json.loads(tokens[at - 1][0])
            if name in names[-1]:
                raise ValueError("the JSON repeats a name")
            names[-1].add(name)
            if len(names) == 1:
                name_at = at - 1
        elif word.startswith('"'):
            # This fails for an unpaired surrogate.
            json.loads(word).encode()
    return fields


def is_same_value(one: str, other: str) -> bool:
    """Compares strings by their characters, and all other values as they are written."""
    are_strings = one.startswith('"') and other.startswith('"')
    return one == other or (are_strings and json.loads(one) == json.loads(other))


class Patch:
    """The fields to set in a record, and the values that its fields must have before."""

    def __init__(self, fields: str, expected: str = "{}") -> None:
        self.fields = fields
        self.expected = expected
        self._new = fields_of(fields)
        self._old = fields_of(expected)
        if not self._new:
            raise ValueError("at least one field must be set")
        if any(field.value.startswith(("[", "{")) for field in self._old.values()):
            raise ValueError("an expected value must be a string, a number, true, false or null")

    def apply(self, record: bytes | None) -> bytes:
        """Returns the changed record. Raises the code `unmet` if members would reject that."""
        if record is None:
            raise unmet("the record does not exist")
        try:
            text = record.decode()
            present = fields_of(text)
        except ValueError:
            # The parser's message could quote a secret.
            raise unmet("the value is not a JSON object") from None

        for name, wanted in self._old.items():
            if not is_same_value(present[name].value if name in present else "null", wanted.value):
                raise unmet(f"the field {wanted.quoted_name} does not have the expected value")

        copied = text.index("{") + 1
        changed = text[:copied]
        for name, old in present.items():
            start = old.end - len(old.value)
            changed += text[copied:start] + self._new.get(name, old).value
            copied = old.end

        added = [new for name, new in self._new.items() if name not in present]
        for index, new in enumerate(added):
            comma = "," if present or index > 0 else ""
            changed += f"{comma}{new.quoted_name}:{new.value}"
        return (changed + text[copied:]).encode()


def unmet(reason: str) -> Refused:
    return Refused(422, "unmet", f"{reason}, so nothing was sent")
