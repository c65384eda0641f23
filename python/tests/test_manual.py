"""Runs each example of the manual as a program of its own."""

import inspect
import os
import re
import signal
import sys
from pathlib import Path

import pytest
from conftest import run
from supervised import children_of, ends_well, logged, running

import stonelog

ROOT = Path(__file__).parents[2]
PAGES = [
    "python/README.md",
    "docs/library/GUIDE.md",
    "docs/library/PYTHON.md",
    "docs/library/QUEUE.md",
    "docs/library/STREAMS.md",
]


def examples_of(page):
    text = (ROOT / page).read_text(encoding="utf-8")
    # Each test keeps its queues in its own directory.
    text = text.replace('"/var/lib/shop/', '"')
    return re.findall(r"^```python\n(.*?)^```", text, re.MULTILINE | re.DOTALL)


def is_service(example):
    return "# python service.py" in example


@pytest.mark.skipif(sys.platform != "linux", reason="it reads /proc")
def test_the_service_outlives_kills():
    # Each page has the same one.
    [service] = {each for page in PAGES for each in examples_of(page) if is_service(each)}
    Path("service.py").write_text(service)

    def sign_up(name):
        form = {"address": name}
        run(f"import service; service.app.test_client().post('/signup', data={form})")
        logged(name)

    with running([sys.executable, "-u", "service.py"]) as worker:
        sign_up("anna")
        for child in children_of(worker):
            os.kill(child, signal.SIGKILL)
        sign_up("benno")
    with running([sys.executable, "-u", "service.py"]) as worker:
        sign_up("carla")
        worker.terminate()
        ends_well(worker)


@pytest.mark.parametrize("page", PAGES)
def test_the_examples_print_what_their_comments_say(page):
    examples = [each for each in examples_of(page) if not is_service(each)]
    assert examples
    for example in examples:
        assert run(example).splitlines() == re.findall(r"# prints (.*)", example), example


def test_each_public_name_has_a_docstring():
    for name in stonelog.__all__:
        kind = getattr(stonelog, name)
        members = [each for key, each in vars(kind).items() if not key.startswith("_")]
        methods = [each for each in members if inspect.isfunction(each) or type(each) is property]
        assert all(each.__doc__ for each in [kind, *methods]), name
