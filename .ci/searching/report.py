"""Prints the cases, the time and the failures of each search."""

from .catalog import Search
from .record import Run


def row(runs: list[Run], name: str) -> str:
    cases = sum(run.cases for run in runs)
    seconds = sum(run.seconds for run in runs)
    failures = sum(run.failure is not None for run in runs)
    return f"{cases:>10} {seconds:>7.0f} {failures:>6}  {name}"


def shorten(name: str, width: int) -> str:
    return name if len(name) <= width else name[: width - 3] + "..."


def show(runs: list[Run], searches: list[Search]) -> None:
    print(f"\n{'cases':>10} {'seconds':>7} {'failed':>6}  search")
    waiting = 0
    for search in searches:
        own = [run for run in runs if run.name == search.name]
        if own:
            print(row(own, shorten(search.name, 73)))
        else:
            waiting += 1
    minutes = sum(run.processor_seconds for run in runs) / 60
    print(row(runs, f"in all, with {minutes:.1f} minutes of processor time"))
    if waiting:
        print(f"{waiting} of {len(searches)} searches have not had a turn. They come first next time.")
    failures = [run.failure for run in runs if run.failure]
    for failure in failures:
        print(f"\n{failure}")
