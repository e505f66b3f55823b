"""Assertions about the product, and waiting for one to hold."""

import os
import time
from collections.abc import Callable, Mapping
from typing import Any, TypeVar

T = TypeVar("T")

#: Nothing should take this long, even on a machine that is overloaded.
DEADLINE_SECONDS = int(os.environ.get("TEST_DEADLINE_SECONDS", "120"))


class Violation(Exception):
    """The product did something that the model or the manual rules out."""


def require(condition: object, problem: str) -> None:
    if not condition:
        raise Violation(problem)


def require_equal(subject: str, found: Mapping[str, Any], expected: Mapping[str, Any]) -> None:
    differences = [
        f"{key} is {found.get(key)} instead of {expected.get(key)}"
        for key in sorted({*found, *expected})
        if found.get(key) != expected.get(key)
    ]
    require(not differences, f"{subject}: {'; '.join(differences[:5])}")


def eventually(check: Callable[..., T], *arguments: object) -> T:
    """Repeats `check` with growing pauses, until it raises no violation or the deadline passes."""
    deadline, pause = time.monotonic() + DEADLINE_SECONDS, 0.05
    while True:
        try:
            return check(*arguments)
        except Violation:
            if time.monotonic() > deadline:
                raise
        time.sleep(pause)
        pause = min(pause * 1.5, 2)
