"""One of several processes that share the tests, which mostly wait. `run` starts them.

usage: worker.py CLAIMS [ARGUMENTS OF unittest]

Each worker goes through all tests, and runs those that it claims first in the directory CLAIMS.
It claims none whose name is in the variable LEAVE_OUT.
"""

import itertools
import os
import sys
import time
import unittest
from collections.abc import Iterator
from pathlib import Path

LEFT_OUT = os.environ.get("LEAVE_OUT", "").split()


def cases(suite: unittest.TestSuite) -> Iterator[unittest.TestCase]:
    for test in suite:
        yield from cases(test) if isinstance(test, unittest.TestSuite) else [test]


def claim_name(test: unittest.TestCase) -> str:
    """Tests that share a cluster or a browser stay together."""
    shares = type(test).setUpClass.__func__ is not unittest.TestCase.setUpClass.__func__
    return test.id().rpartition(".")[0] if shares else test.id()


class Runner(unittest.TextTestRunner):
    def run(self, test: unittest.TestSuite) -> unittest.TestResult:
        if not test.countTestCases():
            sys.exit("no test matches")

        def run_claimed(result: unittest.TestResult) -> None:
            for name, group in itertools.groupby(cases(test), claim_name):
                if name in LEFT_OUT:
                    continue
                try:
                    Path(sys.argv[1], name).touch(exist_ok=False)
                except FileExistsError:
                    continue
                begun = time.monotonic()
                unittest.TestSuite(group).run(result)
                print(f"{time.monotonic() - begun:.0f} s for {name}")
                # The suite has torn its class down, and the next one must not do that again.
                result._previousTestClass = None

        return super().run(run_claimed)


if __name__ == "__main__":
    program = unittest.main(None, argv=[sys.argv[0], *sys.argv[2:]], testRunner=Runner, exit=False)
    sys.exit(not program.result.wasSuccessful())
