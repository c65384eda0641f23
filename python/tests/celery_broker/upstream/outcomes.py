"""A plugin of pytest. It writes each outcome to a file at once, and skips the tests in that file.

So .ci/celery can start pytest again after an internal error, and loses only the test that ran.
"""

import json
from pathlib import Path

import pytest


def read(path):
    """Returns the last outcome of each test."""
    return dict(map(json.loads, path.read_text().splitlines())) if path.exists() else {}


class Recorder:
    def __init__(self, path):
        self._path = path
        self._outcome = "passed"

    def _write(self, test, outcome):
        with self._path.open("a") as file:
            print(json.dumps([test, outcome]), file=file)

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items):
        begun = read(self._path)
        items[:] = [item for item in items if item.nodeid not in begun]

    def pytest_runtest_logstart(self, nodeid):
        """The suite repeats the tests that it marks as flaky. Each repetition starts here."""
        self._outcome = "passed"
        self._write(nodeid, "ended pytest")

    def pytest_runtest_logreport(self, report):
        if self._outcome == "passed":
            self._outcome = report.outcome

    def pytest_runtest_logfinish(self, nodeid):
        self._write(nodeid, self._outcome)


def pytest_addoption(parser):
    parser.addoption("--outcomes", type=Path, help="the file with the outcomes so far")


def pytest_configure(config):
    config.pluginmanager.register(Recorder(config.getoption("--outcomes")))
