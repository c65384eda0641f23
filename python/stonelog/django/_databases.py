"""Knows which databases have an outbox, and which of them decides the fate of a task.

Invariant: a worker reads each outbox that a sender with the same settings can write.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from django.db import DEFAULT_DB_ALIAS, connections, router

from . import _commit, _outbox
from ._calls import KeyedId
from ._outbox import Outbox


def configured() -> list[str]:
    """Django makes up a database for a project that has none."""
    engines = {alias: entry["ENGINE"] for alias, entry in connections.settings.items()}
    return [alias for alias, engine in engines.items() if engine != "django.db.backends.dummy"]


def may_have_table(database: str) -> bool:
    return bool(router.allow_migrate_model(database, _outbox.model()))


class Outboxes(NamedTuple):
    all: tuple[Outbox, ...] = ()
    """In the order of preference."""

    @classmethod
    def of(cls, backend: str, preferred: str | None) -> Outboxes:
        usable = [each for each in configured() if each == preferred or may_have_table(each)]
        usable.sort(key=lambda each: (each != preferred, each != DEFAULT_DB_ALIAS))
        return cls(tuple(Outbox(database, backend) for database in usable))

    @property
    def main(self) -> Outbox | None:
        """It takes the tasks that belong to no transaction."""
        return self.all[0] if self.all else None

    def of_transaction(self) -> Outbox | None:
        """The first that is in a transaction. In a migration, its table may come only later."""
        open_ones = (outbox for outbox in self.all if self._is_open(outbox.connection))
        return next((outbox for outbox in open_ones if not outbox.awaits_migration()), None)

    def _is_open(self, connection: Any) -> bool:
        if _commit.has_transaction(connection):
            return True
        if not _commit.has_manual_transaction(connection):
            return False
        # With this setting off, a database that the project only reads would never commit a task.
        is_chosen = connection.settings_dict["AUTOCOMMIT"] or connection.in_atomic_block
        return bool(is_chosen or connection.alias == self.all[0].database)

    def of_task(self, task_id: KeyedId) -> Outbox | None:
        """The only one that can have this task. So a lookup needs no other database."""
        return next((each for each in self.all if task_id.names(each.database)), self.main)
