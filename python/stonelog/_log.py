"""The log.

Invariant: when the program ends without `close`, each log is synced, but stays open. Closing it
would raise exceptions in daemon threads.
"""

from __future__ import annotations

import contextlib
import io
import math
from collections.abc import Iterable, Mapping, MutableMapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Literal

from . import _arguments as check
from . import _exiting, _native, _snapshots
from ._arguments import Buffer, Directory, Duration
from ._errors import UsageError
from ._following import Consumer, Follower
from ._records import Records, records_of
from ._snapshots import Snapshot
from ._tasks import finish
from ._values import Values, as_changes


def _sync_after(durability: Literal["always", "manual"] | Duration) -> float:
    if not isinstance(durability, str):
        return check.as_seconds("durability", durability)
    if durability not in ("always", "manual"):
        raise UsageError(f'durability is {durability!r}. Pass "always", "manual" or a duration')
    return 0 if durability == "always" else math.inf


def _writes_through(write_through: bool, read_only: bool) -> bool:
    # The text "false" from a file of settings would count as true.
    if not isinstance(write_through, bool):
        raise TypeError(f"write_through is {write_through!r}. Pass True or False")
    if write_through and read_only:
        raise UsageError("a read-only log writes nothing. Pass write_through only to its writer")
    return write_through


def _repair_settings(auto_repair: str, read_only: bool) -> dict[str, bool]:
    if auto_repair not in ("never", "lossless", "accept_loss"):
        raise UsageError(
            f'auto_repair is {auto_repair!r}. Pass "never", "lossless" or "accept_loss"'
        )
    if read_only and auto_repair != "never":
        raise UsageError("a read-only log repairs nothing. Pass auto_repair only to its writer")
    return {"repairs": auto_repair != "never", "accepts_loss": auto_repair == "accept_loss"}


@dataclass(frozen=True)
class Repaired:
    """What automatic repairs have lost. `str` gives it as a sentence."""

    lost: tuple[range, ...]
    """The offsets that were given up, in order. Reading one raises `DamagedError`."""
    uncertain_from: int | None
    """An unknown number of records from this offset on are lost, possibly none.

    If a range of `lost` has this offset, the log has skipped it, so that it reuses no offset.
    """
    lost_values: bool
    """Whether named values and consumers are lost or older. Truncated records may then be back."""
    notes: tuple[str, ...]
    """More details, for people."""
    _text: str = field(default="", repr=False, compare=False)

    def __str__(self) -> str:
        return self._text or repr(self)


class Log:
    """An append-only log in a directory. Any number of threads and tasks can use it.

    Only one process can write to a log. Others can open it with `read_only=True`. For several
    writers, see `Appender`.

    Args:
        create: Whether a missing log is created.
        durability: With "always", an append returns when its record is on the disk. With a
            duration, the log syncs that much later. With "manual", you call `sync`.
        write_through: Whether a record survives the end of the process, even a kill, as soon as
            `append` has returned. A power cut still loses what is not synced. "always" needs none.
        lock_timeout: How long to wait while another process writes. `None` waits for ever.
        max_bytes, max_records, max_age: Beyond these limits, the oldest records are deleted. Only
            whole batches are, so the log can exceed a limit by one batch.
        max_held_bytes, max_held_age: Beyond these, the holds of consumers and snapshots give way.
        keep_after_snapshot: Whether all limits spare the records after the older snapshot.
        segment_bytes: The size of the log's files. The default is 64 MiB.
        max_record_bytes: The default is 16 MiB.
        file_mode: The mode of new files. The default is 0o600.
        auto_repair: What to do if damage keeps the log from opening. "never" raises
            `DamagedError`. "lossless" repairs it if that loses nothing. "accept_loss" keeps the
            intact records, and gives up the rest. `repaired` then says what was lost.
    """

    def __init__(
        self,
        directory: Directory,
        *,
        read_only: bool = False,
        create: bool = True,
        durability: Literal["always", "manual"] | Duration = "always",
        write_through: bool = False,
        lock_timeout: Duration | None = 0,
        max_bytes: int | None = None,
        max_records: int | None = None,
        max_age: Duration | None = None,
        max_held_bytes: int | None = None,
        max_held_age: Duration | None = None,
        keep_after_snapshot: bool = False,
        segment_bytes: int | None = None,
        max_record_bytes: int | None = None,
        file_mode: int | None = None,
        auto_repair: Literal["never", "lossless", "accept_loss"] = "never",
    ) -> None:
        settings = {
            "read_only": bool(read_only),
            "create": bool(create),
            "sync_after": _sync_after(durability),
            "write_through": _writes_through(write_through, read_only),
            "lock_timeout": check.as_timeout("lock_timeout", lock_timeout),
            "max_bytes": check.as_optional_number("max_bytes", max_bytes),
            "max_records": check.as_optional_number("max_records", max_records),
            "max_age": check.as_optional_seconds("max_age", max_age),
            "max_held_bytes": check.as_optional_number("max_held_bytes", max_held_bytes),
            "max_held_age": check.as_optional_seconds("max_held_age", max_held_age),
            "keep_after_snapshot": bool(keep_after_snapshot),
            "segment_bytes": check.as_optional_number("segment_bytes", segment_bytes),
            "max_record_bytes": check.as_optional_number("max_record_bytes", max_record_bytes, 32),
            "file_mode": check.as_optional_number("file_mode", file_mode, 32),
            **_repair_settings(auto_repair, read_only),
        }
        self._directory = check.as_path(directory)
        self._is_read_only = read_only
        self._log = _native.Log(self._directory, settings)
        if settings["sync_after"] and not read_only:
            _exiting.unsynced_logs.add(self)

    def __repr__(self) -> str:
        return f"Log({self._directory!r})"

    def __enter__(self) -> Log:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Makes all records durable, and closes the log. A second call does nothing."""
        self._log.close()

    def repaired(self) -> Repaired | None:
        """What automatic repairs have lost, or `None` if none has run since `acknowledge_repair`.

        The report is on the disk, so a program that crashes gets it again at its next start.
        """
        report = self._log.repaired()
        if report is None:
            return None
        return Repaired(
            lost=tuple(range(*offsets) for offsets in report["lost"]),
            uncertain_from=report["uncertain_from"],
            lost_values=report["lost_values"],
            notes=tuple(report["notes"]),
            _text=report["text"],
        )

    def acknowledge_repair(self) -> None:
        """Durably notes that the program has acted on the report of `repaired`."""
        self._log.acknowledge_repair()

    def append(self, record: Buffer) -> int:
        """Appends a copy of a bytes-like object, and returns its offset."""
        return self._log.append(check.as_bytes(record))

    def append_batch(self, records: Iterable[Buffer], *, at: int | None = None) -> range:
        """Appends records, and returns their offsets. All or none of them survive a crash.

        With `at`, raises `ConflictError` unless the first record gets that offset.
        """
        expected = check.as_optional_offset("at", at)
        return range(*self._log.append_batch(check.as_batch(records), expected))

    async def append_async(self, record: Buffer) -> int:
        """Like `append_batch_async`, for one record."""
        offsets = await self.append_batch_async([record])
        return offsets.start

    async def append_batch_async(
        self, records: Iterable[Buffer], *, at: int | None = None
    ) -> range:
        """Like `append_batch`, but always waits until the records are durable.

        It does so with `write_through` too. For that alone, a task can call `append_batch`.
        If the task is cancelled, the records may still be appended.
        """
        expected = check.as_optional_offset("at", at)
        return range(*await finish(self._log.submit(check.as_batch(records), expected)))

    def flush(self) -> None:
        """Lets all appended records survive a kill, without waiting for the disk.

        A power cut can still lose them, and readers see them only after a sync.
        """
        self._log.flush()

    def sync(self) -> None:
        """Makes all appended records durable. Readers see only durable records."""
        self._log.sync()

    async def sync_async(self) -> None:
        """Like `sync`."""
        await finish(self._log.start_sync())

    @property
    def offsets(self) -> range:
        """The offsets of all records. The next record gets `offsets.stop`."""
        return range(*self._log.offsets())

    def __len__(self) -> int:
        return len(self.offsets)

    def refresh(self) -> None:
        """Lets a read-only log see what the writer has done since. A follower needs no refresh."""
        self._log.refresh()

    def read(self, offset: int) -> bytes:
        """Returns one record. Raises `OffsetError` or `DamagedError` if that is impossible."""
        return self._log.read(check.as_offset("offset", offset))

    def records(
        self,
        start: int | datetime | None = None,
        stop: int | datetime | None = None,
        *,
        reverse: bool = False,
    ) -> Records:
        """Gives the records from `start` up to, but not including, `stop`: offsets or times.

        Each is a `Record`, which unpacks to `(offset, data)`. After an error, go on at
        `readable_from(error.offset)`. For whole batches, call `batches` on the result.
        """
        first = self._offset_of("start", start)
        end = self._offset_of("stop", stop)
        return records_of(self._log.records(first, end, reverse))

    def _offset_of(self, name: str, place: int | datetime | None) -> int | None:
        if isinstance(place, datetime):
            return self.offset_at(place)
        return check.as_optional_offset(name, place)

    def __iter__(self) -> Records:
        return self.records()

    def __reversed__(self) -> Records:
        return self.records(reverse=True)

    def readable_from(self, offset: int) -> int:
        """The first offset from `offset` on that is not known to be deleted, damaged or lost."""
        return self._log.readable_from(check.as_offset("offset", offset))

    def offset_at(self, time: datetime) -> int:
        """The offset of the first record that was written at `time` or later."""
        return self._log.offset_at(check.as_micros(time))

    def written_at(self, offset: int) -> datetime | None:
        """When the record was written, in UTC. `None` if that is not known.

        In a loop over records, use `Record.time`, which needs no search.
        """
        micros = self._log.written_at(check.as_offset("offset", offset))
        return None if micros is None else check.time_of(micros)

    def follow(
        self, start: int | datetime | str | None = None, *, timeout: Duration | None = None
    ) -> Follower:
        """Reads from `start` on, and then waits for new records, also of another process.

        `start` is an offset, a time, or a `Follower.position`. The default is the first record.
        """
        if isinstance(start, str):
            return Follower(self._log.resume(check.as_text("start", start)), timeout)
        return Follower(self._log.follow(self._offset_of("start", start)), timeout)

    def consumer(self, name: str) -> Consumer:
        """Returns the consumer with this name.

        A read-only log has consumers of its own, which need write access to the directory.
        """
        consumer = self._log.consumer(check.as_text("name", name), self._is_read_only)
        return Consumer(self._log, consumer)

    def consumers(self) -> list[str]:
        """The names of all consumers."""
        return self._log.consumers()

    @property
    def values(self) -> MutableMapping[str, bytes]:
        """Small named values of up to 64 KiB. Each assignment is durable.

        `update` and `clear` change all their values in one atomic step.
        """
        return Values(self._log)

    def put_values(self, values: Mapping[str, Buffer | None]) -> None:
        """Sets several named values in one atomic step. `None` removes a value."""
        self._log.put_values(as_changes(values))

    def truncate_front(
        self, offset: int, *, values: Mapping[str, Buffer | None] | None = None
    ) -> None:
        """Removes the records below `offset`, and sets `values` in the same atomic step."""
        self._log.truncate_front(check.as_offset("offset", offset), as_changes(values))

    def truncate_back(
        self, offset: int, *, values: Mapping[str, Buffer | None] | None = None
    ) -> None:
        """Removes the records from `offset` on, and sets `values` in the same atomic step."""
        self._log.truncate_back(check.as_offset("offset", offset), as_changes(values))

    def retain(self) -> range:
        """Applies the limits now, and returns the deleted offsets. `max_age` needs no call."""
        return range(*self._log.retain())

    def save_snapshot(
        self, offset: int, *, truncate: bool = False
    ) -> contextlib.AbstractContextManager[io.BufferedIOBase]:
        """Gives a binary file for your program's state after the records below `offset`.

        The snapshot counts when the `with` block ends without an exception. With `truncate`, those
        records are removed in the same step.
        """
        return _snapshots.writing(self._log, check.as_offset("offset", offset), truncate)

    def remove_snapshots(self) -> None:
        """Deletes all snapshots, so that none holds records against retention any more."""
        self._log.remove_snapshots()

    def load_snapshot(self) -> tuple[Snapshot | None, Records]:
        """Returns the newest intact snapshot, if there is one, and the records after it."""
        snapshot, records = self._log.load_snapshot()
        return None if snapshot is None else Snapshot(snapshot), records_of(records)
