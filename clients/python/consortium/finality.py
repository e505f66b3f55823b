"""Checks the error probability that a proof file states.

Nobody signs the field `chance`, so it is computed again. src/consensus/README.md derives the
bound of `snowball`. The operations have the same order as in the ledger, so that they round alike.
"""

import math
from collections.abc import Callable

CERTAIN_ENGINES = ("certified", "quorum-broadcast", "honeybadger", "mod-smart")
ROUNDS_COVERED = 128
ERROR_BITS_MAX = 64
MARGIN = 1.000_001


def is_guaranteed(stated: dict[str, int], engine: str, members: int) -> bool:
    """Returns whether `stated` is what the group engine guarantees for this many members."""
    name, _, listed = engine.partition(":")
    if name in CERTAIN_ENGINES or stated["members"] != members:
        return False
    if name != "snowball":
        # Only a program that contains a plug-in engine can compute its bound.
        return 0 <= stated["error_bits"] < 2**32
    given = {key: int(value) for key, value in (it.split("=") for it in listed.split(",") if it)}
    k = given.get("k", 40)
    alpha, beta = given.get("alpha", math.ceil(4 * k / 5)), given.get("beta", 15)
    return stated["error_bits"] == error_bits(members, k, alpha, beta)


def error_bits(members: int, k: int, alpha: int, beta: int) -> int:
    if members - (members - 1) // 3 <= k:
        return ERROR_BITS_MAX
    liars = members // 10
    correct, least = members - liars, 1.0
    for threshold in range(correct // 2 + 1, correct + 1, math.ceil(members / 100)):
        decides_early = math.prod([hypergeometric(members, threshold - 1 + liars, k, alpha)] * beta)
        strays = hypergeometric(members, members - threshold, k, k - k // 2)
        win_is_lost = binomial(correct, strays, correct - threshold + 1)
        least = min(least, ROUNDS_COVERED * (2 * correct * decides_early + win_is_lost))
    return sum(least * MARGIN * 2.0**bits <= 1 for bits in range(1, ERROR_BITS_MAX + 1))


def hypergeometric(total: int, marked: int, drawn: int, least: int) -> float:
    def ratio(i: int) -> float:
        return (marked - i) * (drawn - i) / ((i + 1) * (total - marked + i + 1 - drawn))

    return tail(max(drawn - (total - marked), 0), min(drawn, marked), least, ratio)


def binomial(trials: int, success: float, least: int) -> float:
    if success == 1:
        return 1.0
    return tail(0, trials, least, lambda i: (trials - i) * success / ((i + 1) * (1 - success)))


def tail(low: int, high: int, least: int, ratio: Callable[[int], float]) -> float:
    """Returns P(X >= least) for X from `low` to `high`, where `ratio(i)` is P(i + 1) / P(i)."""
    mode = next((i for i in range(low, high) if ratio(i) < 1), high)
    sums, up, down = {False: 0.0, True: 0.0}, 1.0, 1.0
    sums[mode >= least] = 1.0
    for i in range(mode, high):
        up *= ratio(i)
        sums[i + 1 >= least] += up
    for i in reversed(range(low, mode)):
        down /= ratio(i)
        sums[i >= least] += down
    return sums[True] / (sums[False] + sums[True])
