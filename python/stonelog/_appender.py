"""Lets several processes append to one log.

Invariant: each appender is closed when the program ends. Otherwise, the appends that this process
is just serving for others would get an error.
"""

from __future__ import annotations

from collections.abc import Iterable

from . import _arguments as check
from . import _exiting, _native
from ._arguments import Buffer, Directory, Duration
from ._tasks import finish


class Appender:
    """Appends to a log, together with other processes on this machine. It survives a fork.

    Read the records with `Log(directory, read_only=True)`. The arguments are those of `Log`. The
    log has those of whichever process serves it, so give all of them the same.

    An append raises `UnansweredError` if the serving process is frozen, or is killed meanwhile.
    Its records may then be stored or not.
    """

    def __init__(
        self,
        directory: Directory,
        *,
        create: bool = True,
        lock_timeout: Duration | None = 0,
        max_bytes: int | None = None,
        max_records: int | None = None,
        max_age: Duration | None = None,
        file_mode: int | None = None,
    ) -> None:
        settings = {
            "create": bool(create),
            "lock_timeout": check.as_timeout("lock_timeout", lock_timeout),
            "max_bytes": check.as_optional_number("max_bytes", max_bytes),
            "max_records": check.as_optional_number("max_records", max_records),
            "max_age": check.as_optional_seconds("max_age", max_age),
            "file_mode": check.as_optional_number("file_mode", file_mode, 32),
        }
        self._directory = check.as_path(directory)
        self._appender = _native.Appender(self._directory, settings)
        _exiting.appenders.add(self)

    def __repr__(self) -> str:
        return f"Appender({self._directory!r})"

    def __enter__(self) -> Appender:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the appender. The other processes see no error. A second call does nothing."""
        self._appender.close()

    def append(self, record: Buffer) -> int:
        """Durably appends a copy of a bytes-like object, and returns its offset."""
        return self.append_batch([record]).start

    def append_batch(self, records: Iterable[Buffer], *, at: int | None = None) -> range:
        """Like `Log.append_batch`."""
        expected = check.as_optional_offset("at", at)
        return range(*self._appender.append_batch(check.as_batch(records), expected))

    async def append_async(self, record: Buffer) -> int:
        """Like `append_batch_async`, for one record."""
        offsets = await self.append_batch_async([record])
        return offsets.start

    async def append_batch_async(
        self, records: Iterable[Buffer], *, at: int | None = None
    ) -> range:
        """Like `append_batch`. If the task is cancelled, the records may still be appended."""
        expected = check.as_optional_offset("at", at)
        return range(*await finish(self._appender.submit(check.as_batch(records), expected)))
