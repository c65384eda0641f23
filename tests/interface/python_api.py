"""The names of the package for Python, with the signatures of its functions.

A line is `PATH`, `PATH is BASE` for a class, `PATH(PARAMETERS)` with an optional `async` after it,
or `stonelog_worker FLAG`. A default that is no plain value is written as `...`.
"""

import argparse
import dataclasses
import importlib
import inspect
import sys
from inspect import Parameter

MODULES = {"python": "stonelog", "celery": "stonelog.celery", "django": "stonelog.django"}
# Programs use these special methods through `with`, `for`, `len` and the like.
PROTOCOLS = {f"__{name}__" for name in "aenter aexit aiter anext enter exit getitem iter len next".split()}


class Anything:
    def __repr__(self):
        return "..."


def is_ours(value):
    return value.__module__.partition(".")[0] == "stonelog"


def is_plain(value):
    return value is None or type(value) in (bool, int, float, str, bytes)


def signature_line(path, function):
    def simple(parameter):
        keeps_default = parameter.default is Parameter.empty or is_plain(parameter.default)
        default = parameter.default if keeps_default else Anything()
        return parameter.replace(annotation=Parameter.empty, default=default)

    declared = inspect.signature(function).parameters.values()
    parameters = [simple(it) for it in declared if not it.name.startswith("_")]
    suffix = " async" if inspect.iscoroutinefunction(function) else ""
    return f"{path}{inspect.Signature(parameters)}{suffix}"


def member_names(path, kind):
    own_classes = filter(is_ours, kind.__mro__)
    for name in {name for it in own_classes for name in [*vars(it), *getattr(it, "__annotations__", {})]}:
        member = getattr(kind, name, None)
        is_public = not name.startswith("_") or (name == "__init__" and is_built_by_programs(kind))
        if is_public and (inspect.isfunction(member) or inspect.ismethod(member)):
            yield signature_line(f"{path}.{name}", member)
        elif is_public or name in PROTOCOLS:
            yield f"{path}.{name}"


def is_built_by_programs(kind):
    """Only the package builds the other classes, from its private objects."""
    return dataclasses.is_dataclass(kind) or kind.__name__ in ("Appender", "Backups", "Log", "Queue")


def worker_flags():
    import django
    from django.conf import settings

    if not settings.configured:
        settings.configure(INSTALLED_APPS=["django.contrib.contenttypes", "stonelog.django"])
        django.setup()
    from stonelog.django.management.commands.stonelog_worker import Command

    parser = argparse.ArgumentParser(add_help=False)
    Command().add_arguments(parser)
    for action in parser._actions:
        value = "" if action.nargs == 0 else " VALUE"
        yield from (f"stonelog_worker {flag}{value}" for flag in action.option_strings)


def lines(kind):
    found = list(worker_flags()) if kind == "django" else []
    module = importlib.import_module(MODULES[kind])
    for name in module.__all__:
        path, value = f"{module.__name__}.{name}", getattr(module, name)
        found.append(path)
        if inspect.isfunction(value):
            found.append(signature_line(path, value))
        # The members of a transport or a back end belong to the framework's interface.
        elif inspect.isclass(value) and kind == "python":
            found += member_names(path, value)
            bases = [base.__name__ for base in value.__mro__[1:-1]]
            found += [f"{path} is {base}" for base in bases if not base.startswith("_")]
    return found


if __name__ == "__main__":
    print(*lines(sys.argv[1]), sep="\n")
