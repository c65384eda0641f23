"""Compares the results that .ci/celery has left in a directory."""

import sys
from collections import Counter
from pathlib import Path
from xml.etree import ElementTree

# These cut the TCP connection to Redis, and skip themselves with any other broker.
ABOUT_REDIS = "t.integration.test_connection_recovery"
# A control that passes fewer tests is broken, and so proves nothing.
FEWEST_PASSED = {"kombu": 20, "celery": 250}


def outcomes(report):
    found = {}
    for case in ElementTree.parse(report).iter("testcase"):
        bad = [each.tag for each in case if each.tag in ("failure", "error", "skipped")]
        # The suite repeats the tests that it marks as flaky. The last entry is their result.
        found[f"{case.get('classname')}::{case.get('name')}"] = bad[0] if bad else "passed"
    return found


def compare(directory, suite):
    """Prints the differences, and returns the faults."""
    control = outcomes(directory / f"redis-{suite}.xml")
    ours = outcomes(directory / f"stonelog-{suite}.xml")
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
