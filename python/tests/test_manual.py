"""Runs each example of the manual as a program of its own."""

import inspect
import re
from pathlib import Path

import pytest
from conftest import run

import stonelog

ROOT = Path(__file__).parents[2]
PAGES = [
    "README.md",
    "python/README.md",
    "docs/library/GUIDE.md",
    "docs/library/PYTHON.md",
    "docs/library/QUEUE.md",
]


@pytest.mark.parametrize("page", PAGES)
def test_the_examples_print_what_their_comments_say(page):
    text = (ROOT / page).read_text(encoding="utf-8")
    examples = re.findall(r"^```python\n(.*?)^```", text, re.MULTILINE | re.DOTALL)
    assert examples
    for example in examples:
        assert run(example).splitlines() == re.findall(r"# prints (.*)", example), example


def test_each_public_name_has_a_docstring():
    for name in stonelog.__all__:
        kind = getattr(stonelog, name)
        members = [each for key, each in vars(kind).items() if not key.startswith("_")]
        methods = [each for each in members if inspect.isfunction(each) or type(each) is property]
        assert all(each.__doc__ for each in [kind, *methods]), name
