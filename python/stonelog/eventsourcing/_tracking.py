"""Stores how far an application has processed another one, in one stream for each.

Invariant: the ids in such a stream ascend, because each append expects the version that it has
compared with.
"""

from __future__ import annotations

import contextlib
import struct

from eventsourcing import persistence
from eventsourcing.persistence import IntegrityError, Tracking

from .._errors import UnexpectedVersionError
from .._streams import Streams
from ._stored import TRACKING_PREFIX, Part, Recorder, translating_errors

_ID = struct.Struct("<q")


def _last(streams: Streams, application_name: str) -> tuple[int, int | None]:
    """The version of the stream, and its highest id."""
    last = next(streams.read(TRACKING_PREFIX + application_name, reverse=True), None)
    return (0, None) if last is None else (last.version, _ID.unpack(last.data)[0])


def part_for(streams: Streams, tracking: Tracking) -> Part:
    version, highest = _last(streams, tracking.application_name)
    if highest is not None and highest >= tracking.notification_id:
        raise IntegrityError(f"{tracking} is not above the id {highest}, which is recorded")
    stream = TRACKING_PREFIX + tracking.application_name
    return stream, version, [_ID.pack(tracking.notification_id)]


class TrackingRecorder(Recorder, persistence.TrackingRecorder):
    """Records the progress of a projection."""

    def insert_tracking(self, tracking: Tracking) -> None:
        while True:
            with translating_errors(), contextlib.suppress(UnexpectedVersionError):
                self.streams.append(*part_for(self.streams, tracking))
                return

    def max_tracking_id(self, application_name: str) -> int | None:
        with translating_errors():
            return _last(self.streams, application_name)[1]
