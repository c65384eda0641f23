"""Backups of a log in a directory."""

from __future__ import annotations

import builtins
import os
from dataclasses import dataclass
from datetime import datetime

from . import _arguments as check
from . import _native
from ._arguments import Directory, Duration
from ._errors import UsageError
from ._log import Log


@dataclass(frozen=True)
class Backup:
    """What was saved or restored."""

    number: int
    offsets: range
    missed: range
    """The records that the log had deleted before any backup copied them."""


@dataclass(frozen=True)
class BackupInfo:
    """One backup in the history."""

    number: int
    offsets: range
    time: datetime | None
    """When it was made, if that is known."""


def _backup(copied: tuple[int, tuple[int, int], tuple[int, int]]) -> Backup:
    number, offsets, missed = copied
    return Backup(number, range(*offsets), range(*missed))


class Backups:
    """The backups of one log, with its named values, consumers and snapshots.

    A backup stays for `keep` after the next one has replaced it. The default is 7 days.
    After Ctrl-C, a call goes on in the background until it or the program ends.
    """

    def __init__(self, directory: Directory, *, keep: Duration | None = None) -> None:
        path = os.path.abspath(check.as_path(directory))
        self._backups = _native.Backups(path, check.as_optional_seconds("keep", keep))

    def save(self, log: Log, *, force: bool = False) -> Backup:
        """Copies what is new. Other threads can append meanwhile.

        Raises `ConflictError` if the log is behind the newest backup or differs from it, unless
        you pass `force`.
        """
        if not isinstance(log, Log):
            raise TypeError(f"save takes a Log, not {type(log).__name__}. Open the log first")
        return _backup(self._backups.save(log._log, force))

    def list(self) -> builtins.list[BackupInfo]:
        """All backups, oldest first."""
        return [
            BackupInfo(number, range(*offsets), check.time_of(millis * 1000) if millis else None)
            for number, offsets, millis in self._backups.list()
        ]

    def restore(
        self,
        directory: Directory,
        *,
        number: int | None = None,
        offset: int | None = None,
        time: datetime | None = None,
    ) -> Backup:
        """Makes a log in a new directory from the backup `number`, or else from the newest one.

        It gets only the records below `offset`, or those that the log had at `time`.
        An `offset` inside a batch raises `ConflictError`, which names the nearest that work.
        If the newest backup is damaged, `DamagedError` names an older one to pass as `number`.
        """
        if offset is not None and time is not None:
            raise UsageError("a restore ends at an offset or at a time. Pass only one of them")
        copied = self._backups.restore(
            os.path.abspath(check.as_path(directory)),
            check.as_optional_number("number", number),
            check.as_optional_offset("offset", offset),
            None if time is None else check.as_micros(time),
        )
        return _backup(copied)

    def verify(self) -> None:
        """Reads all backups, and raises `DamagedError` if one of them cannot be restored."""
        self._backups.verify()
