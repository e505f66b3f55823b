"""Measures writes, following, lists and restarts of a desk, beside another release and PostgreSQL.

The load `writes` has puts and sets with and without a private field. `distant` counts the round
trips before a write is sent, `following` times a distant desk after an import, and `size` times
lists and a restart with many private records. Processor time is that of the desk and four members.
"""

import argparse

from . import postgres
from .loads import LOADS
from .programs import running_ledger


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser("campaign desk", description=__doc__)
    parser.add_argument("--program", required=True, help="the consortium program")
    parser.add_argument("--baseline-program", help="runs the same loads with this program")
    loads = [*LOADS, "postgres"]
    parser.add_argument("--loads", nargs="+", choices=loads, default=loads)
    parser.add_argument("--seconds", type=float, default=5, help="the duration of each load")
    parser.add_argument("--rows", type=int, default=100_000, help="the records of the load `size`")
    return parser.parse_args()


def number(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def main() -> None:
    options = parse_arguments()
    programs = [options.program]
    columns = ["Measurement", "Result"]
    if options.baseline_program:
        programs.append(options.baseline_program)
        columns += ["Baseline", "Ratio"]
    print(f"| {' | '.join(columns)} |\n{'|---' * len(columns)}|")

    for name in options.loads:
        if name == "postgres":
            for title, value in postgres.writes(options.seconds):
                print(f"| {title} | {number(value)} |", flush=True)
            continue

        results = []
        for program in programs:
            with running_ledger(program) as ledger:
                results.append(dict(LOADS[name](ledger, options)))

        for title, value in results[0].items():
            cells = [title, number(value)]
            for baseline in results[1:]:
                cells += [number(baseline[title]), number(value / baseline[title])]
            print(f"| {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
