"""The program `log-repair`."""

import logging
import sys

from . import _native


def main() -> int:
    # The program says all in its own words. The library's warnings are for applications.
    logging.disable()
    return _native.run_log_repair(["log-repair", *sys.argv[1:]])
