"""Knows whether `migrate` is running. Another app's migration can enqueue before ours has run.

Invariant: what is known of the tables holds only between two runs of `migrate`.
"""

from __future__ import annotations

from collections.abc import Callable

_is_running = False
_calls_at_end: list[Callable[[], None]] = []
# The aliases of the databases that are known to have today's outbox.
_migrated: set[str] = set()


def is_running() -> bool:
    return _is_running


def begin() -> None:
    global _is_running
    _is_running = True
    _migrated.clear()


def end() -> None:
    global _is_running
    _is_running = False
    while _calls_at_end:
        _calls_at_end.pop(0)()


def at_end(call: Callable[[], None]) -> None:
    _calls_at_end.append(call)


def is_migrated(database: str, look: Callable[[], bool]) -> bool:
    """Calls `look` only until the answer is yes."""
    if database in _migrated:
        return True
    if not look():
        return False
    if not _is_running:
        _migrated.add(database)
    return True
