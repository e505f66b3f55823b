"""Converts the arguments of this package's calls to those of the Rust client."""

from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import Any

from .encoding import Text
from .native import Fields
from .records import Moment, check_moment, microseconds

Values = Mapping[Any, Text | None]
"""Values by key. None stands for a key that is deleted, or that must be absent."""
Versions = Mapping[Any, int]


def moment(at: Moment | None) -> Fields | None:
    check_moment(at)
    if isinstance(at, datetime):
        return {"time_us": microseconds(at)}
    return None if at is None else {"height": at}


def transaction(changes: Values, if_value: Values | None, if_version: Versions | None) -> Fields:
    conditions: list[Fields] = []
    for key, value in (if_value or {}).items():
        conditions.append(
            {"key": key} | ({"is_absent": True} if value is None else {"value": value})
        )
    for key, version in (if_version or {}).items():
        conditions.append({"key": key, "version": version})

    writes = [{"key": key, "value": value} for key, value in changes.items()]
    return {"conditions": conditions, "changes": writes}


def names(given: Iterable[str]) -> list[str]:
    return [given] if isinstance(given, str) else list(given)


def rule_set(rules: Mapping[str, str]) -> list[Fields]:
    return [{"message": message, "expression": text} for message, text in rules.items()]
