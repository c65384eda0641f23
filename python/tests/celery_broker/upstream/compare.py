"""Compares the results that .ci/celery has left in a directory."""

import sys
from collections import Counter
from pathlib import Path

import outcomes

# These cut the TCP connection to Redis, and skip themselves with any other broker.
ABOUT_REDIS = "t/integration/test_connection_recovery.py"
# A control that passes fewer tests is broken, and so proves nothing.
FEWEST_PASSED = {"kombu": 20, "celery": 250}


def compare(directory, suite):
    """Prints the differences, and returns the faults."""
    control = outcomes.read(directory / f"redis-{suite}.jsonl")
    ours = outcomes.read(directory / f"stonelog-{suite}.jsonl")
    print(f"{suite} with Redis:    {dict(Counter(control.values()))}")
    print(f"{suite} with Stonelog: {dict(Counter(ours.values()))}")
    faults = []
    if Counter(control.values())["passed"] < FEWEST_PASSED[suite]:
        faults.append(f"too few of {suite}'s tests pass with Redis")
    for test, expected in control.items():
        outcome = ours.get(test, "missing")
        if outcome == expected:
            continue
        print(f"  {test}\n    Redis: {expected}, Stonelog: {outcome}")
        is_exempt = test.startswith(ABOUT_REDIS) and outcome == "skipped"
        if expected == "passed" and not is_exempt:
            faults.append(f"{test} passes only with Redis")
    return faults


if __name__ == "__main__":
    faults = [fault for suite in FEWEST_PASSED for fault in compare(Path(sys.argv[1]), suite)]
    sys.exit("\n".join(faults) or 0)
