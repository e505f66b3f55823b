"""Confirms the facts that a client needs, but that a token with a narrow scope cannot prove.

The proof of an absent key, of a closed key or of the list of spaces would show other keys. A member
therefore withholds it unless the token may read everything. The client then accepts the answer on
which f + 1 members agree, because at least one of them is correct.
"""

import time
from collections.abc import Callable
from typing import TypeVar

from .cancellation import sleep
from .encoding import decode
from .errors import AccessError, Refused, Unreachable, need
from .member import Member, read
from .members import PAUSE, Members

T = TypeVar("T")

Question = Callable[[Member, float], tuple[T, int]]
"""Returns a member's answer, and the height of the state that it comes from."""


def agreed(members: Members, needed: int, floor: int, question: Question[T]) -> tuple[T, int]:
    """Returns what `needed` members at height `floor` or above say, and their lowest height."""

    def ask(member: Member, seconds: float) -> tuple[T, int]:
        answer, height = question(member, seconds)
        need(type(height) is int, "the member's height is not a number")
        if height < floor:
            raise Unreachable(f"the member is at height {height}, behind {floor}")
        return answer, height

    deadline, wanted = time.monotonic() + members.timeout, needed
    while time.monotonic() < deadline:
        answers = members.ask(ask, wanted, needed)
        for answer, _ in answers:
            heights = [height for other, height in answers if other == answer]
            if len(heights) >= needed:
                return answer, min(heights)
        if wanted == len(members.order):
            sleep(PAUSE)
        wanted = len(members.order)
    raise Unreachable(f"no {needed} members gave the same answer within {members.timeout} s")


def is_absent(key: bytes) -> Question[bool]:
    """Asks whether `key` has no value."""

    def ask(member: Member, seconds: float) -> tuple[bool, int]:
        with member.open(f"/v1/kv/{key.hex()}?encoding=hex", seconds) as response:
            told = read(response, seconds)
        if response.status != 200 and told.get("code") != "absent":
            raise member.refusal(told)
        return response.status != 200, told["height"]

    return ask


def closed_value(
    members: Members, seats: int, floor: int, key: bytes, closed: Refused
) -> tuple[bytes | None, int]:
    """Returns the value that f + 1 members serve for the closed `key`, or raises `closed`.

    Unlike for an absence, fewer are never enough, even if the client lists no more. A member could
    otherwise make up the value of any key by calling it closed.
    """

    def ask(member: Member, seconds: float) -> tuple[bytes | None, int]:
        with member.open(f"/v1/kv/{key.hex()}?encoding=hex", seconds) as response:
            told = read(response, seconds)
        if response.status == 200:
            return decode(told["value"], told["encoding"]), told["height"]
        if told.get("code") != "absent":
            raise member.refusal(told)
        return None, told["height"]

    needed = members.faults(seats) + 1
    if len(members.order) < needed:
        raise closed
    return agreed(members, needed, floor, ask)


def agree_on_closing(members: Members, seats: int, key: bytes) -> bool:
    """Returns whether f + 1 members say that `key` is closed, which a narrow token cannot prove."""

    # A closing is never undone, so the members' heights do not matter.
    def ask(member: Member, seconds: float) -> tuple[bool, int]:
        try:
            member.ask(f"/v1/kv/{key.hex()}?certified=true&encoding=hex", seconds)
        except (AccessError, Refused) as error:
            if error.code not in ("closed", "absent", "proof_withheld"):
                raise
            return error.code == "closed", 0
        return False, 0

    return agreed(members, members.convincing(seats), 0, ask)[0]
