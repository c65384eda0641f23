"""The names of the package for Python, with the signatures of its functions.

A line is `PATH`, `PATH is BASE` for a class, `PATH(PARAMETERS)` with an optional `async` in front,
or `stonelog_worker FLAG`. A default that is no plain value is written as `...`.
"""

import argparse
import dataclasses
import importlib
import inspect
import pkgutil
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
    prefix = "async " if inspect.iscoroutinefunction(function) else ""
    return f"{prefix}{path}{inspect.Signature(parameters)}"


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


def names(kind):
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


def fits(released, present):
    """Whether `present` takes each call that `released` took, with the same meaning."""
    old = inspect.signature(released).parameters.values()
    new = inspect.signature(present).parameters
    for place, parameter in enumerate(old):
        now = new.get(parameter.name)
        if now is None or now.kind not in (parameter.kind, Parameter.POSITIONAL_OR_KEYWORD):
            return False
        if parameter.kind < Parameter.KEYWORD_ONLY and list(new).index(parameter.name) != place:
            return False
        if parameter.default is not Parameter.empty and now.default is Parameter.empty:
            return False
        # A marker for "not given" can replace a default. The tests of that option then guard it.
        if is_plain(parameter.default) and is_plain(now.default) and parameter.default != now.default:
            return False
    added = [new[name] for name in new.keys() - {parameter.name for parameter in old}]
    is_variadic = (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)
    return all(it.default is not Parameter.empty or it.kind in is_variadic for it in added)


def still_fits(line):
    path, _, parameters = line.removeprefix("async ").partition("(")
    try:
        present = pkgutil.resolve_name(path)
    except AttributeError:
        return False
    scope = {}
    exec(f"def released({parameters}: pass", scope)
    is_async = line.startswith("async ")
    return inspect.iscoroutinefunction(present) == is_async and fits(scope["released"], present)


def broken(lines, kind):
    present = set(names(kind))
    # A plain member that has become a method, or the reverse, is a break.
    return [line for line in lines if line not in present and not ("(" in line and still_fits(line))]
