"""The program `log-repair`."""

import sys

from . import _native


def main() -> int:
    return _native.run_log_repair(["log-repair", *sys.argv[1:]])
