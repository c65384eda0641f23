"""The subcommands, flags and choices of a program, as its help shows them.

A line is `SUBCOMMAND...`, and then `FLAG`, `FLAG VALUE`, `FLAG=CHOICE`, `$VARIABLE` or nothing.
"""

import re
import subprocess
import tempfile

FLAG = re.compile(r"^ {2,6}(?:(-\w), )?(--[\w-]+)(\.\.\.)?( <|)", re.M)
SUBCOMMAND = re.compile(r"^  ([a-z][\w-]*)(?:  |$)", re.M)


def answer(program, words):
    """The words end with a request for help, so the program does nothing."""
    with tempfile.TemporaryDirectory() as empty:
        options = {"stdin": subprocess.DEVNULL, "capture_output": True, "text": True, "timeout": 120}
        return subprocess.run([program, *words], cwd=empty, check=False, **options)


def flag_names(help_text):
    flags = list(FLAG.finditer(help_text))
    for flag, end in zip(flags, [*(it.start() for it in flags[1:]), None]):
        short, long, _, takes_value = flag.groups()
        yield from (name + " VALUE" * bool(takes_value) for name in (short, long) if name)
        description = " ".join(help_text[flag.end() : end].split())
        for choices in re.findall(r"\[possible values: ([^]]+)]", description):
            yield from (f"{long}={choice}" for choice in choices.split(", "))
        yield from (f"${name}" for name in re.findall(r"\[env: (\w+)", description))


def lines(program, words=()):
    done = answer(program, [*words, "-h"])
    assert done.returncode == 0, done
    found = [" ".join([*words, name]) for name in flag_names(done.stdout)]
    for section in re.findall(r"^[^\n]*Commands[^\n]*:\n(.*?)(?:\n\n|\Z)", done.stdout, flags=re.M | re.S):
        for subcommand in set(SUBCOMMAND.findall(section)) - {"help"}:
            found.append(" ".join([*words, subcommand]))
            found += lines(program, [*words, subcommand])
    return found
