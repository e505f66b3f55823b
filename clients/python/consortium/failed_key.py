"""Finds the key that made the ledger reject a transaction.

The text of a result is frozen, and names at most a space or the number of a condition. That often
leaves only one key. If it leaves several, a dry run of the same bytes decides between them. Those
bytes are already in a block, so the dry run reveals nothing.

A dry run gives a key by its position among the conditions followed by the changes, because
encryption keeps the positions but can change the keys.
"""

import json
import re
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress

from .disclosure import KEY_BYTES_MAX
from .encoding import decode
from .errors import Rejected
from .invisible import printable
from .members import FAILURES, PATIENCE, Members
from .operations import TRANSACT
from .results import Result
from .terms import Transaction


@contextmanager
def naming_the_key(members: Members, plain: Transaction) -> Iterator[None]:
    """Adds the key that failed to a rejection of the transaction `plain`."""
    try:
        yield
    except Rejected as error:
        result = error.result
        found = suspects(plain, result.code_name, result.value)
        is_open = len(found) > 1 and result.operation[0] == TRANSACT
        if key := choose(plain, found, try_again(members, result) if is_open else ()):
            error.key, error.args = key, (f'{error.args[0]} (at the key "{printable(key)}")',)
        raise


def choose(plain: Transaction, found: list[bytes], named: Iterable[object]) -> bytes | None:
    """Returns the only suspect, or else the first one whose position a member has `named`."""
    keys = (step.key for index in named for at, step in enumerate(plain.steps) if at == index)
    return found[0] if len(found) == 1 else next((key for key in keys if key in found), None)


def suspects(plain: Transaction, code: str, reason: bytes) -> list[bytes]:
    """Returns the keys that can have caused a result."""
    if code == "unmet":
        number = re.match(rb"condition (\d{1,5}) ", reason)
        return [it.key for at, it in enumerate(plain.conditions) if number and at == int(number[1])]
    changes = [step.key for step in plain.changes]
    if not reason.startswith(b"space "):
        return changes if code in ("reserved", "no_space", "confidential") else []
    # The text continues with `PREFIX of OWNER`, and the prefix may itself contain " of ".
    named = reason.removeprefix(b"space ")
    for end in (it for it in range(KEY_BYTES_MAX, 0, -1) if named.startswith(b" of ", it)):
        if inside := [key for key in changes if key.startswith(named[:end])]:
            # A signer that may not write in a space fails at its first key there.
            return inside[:1] if code == "denied" else inside
    return []


def try_again(members: Members, result: Result) -> Iterator[object]:
    """Asks up to f + 1 members once each, because the rejection must not wait for retries."""
    body = json.dumps({"signer": result.client, "operation": result.operation.hex()}).encode()
    for member in members.order[: members.one_correct]:
        with suppress(*FAILURES):
            told = member.ask("/v1/dry-run", PATIENCE, "POST", body, "application/json")
            reason = decode(told["result"]["value"], told["result"]["encoding"])
            if reason == result.value:
                yield told["failed"]["index"]
