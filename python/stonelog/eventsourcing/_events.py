"""Stores the events of each aggregate in one stream. A notification's id is its offset plus 1.

Invariant: an aggregate's own versions have no gap. So they differ from those of its stream by the
same number throughout.
"""

from __future__ import annotations

import contextlib
import itertools
from collections.abc import Sequence
from typing import Any
from uuid import UUID

from eventsourcing import persistence
from eventsourcing.persistence import IntegrityError, Notification, StoredEvent, Tracking

from .._errors import UnexpectedVersionError
from .._streams import Event
from . import _stored as stored
from ._stored import Part, Recorder, translating_errors
from ._tracking import TrackingRecorder, part_for

# A subscription notices within this many seconds that another thread has stopped it.
_PAUSE = 0.1


class AggregateRecorder(Recorder, persistence.AggregateRecorder):
    """Records the events of aggregates."""

    def insert_events(
        self, stored_events: Sequence[StoredEvent], **kwargs: Any
    ) -> Sequence[int] | None:
        self._insert(stored_events, None)
        return None

    def _insert(self, events: Sequence[StoredEvent], tracking: Tracking | None) -> list[int]:
        """Returns the ids of the notifications."""
        for attempt in itertools.count():
            with translating_errors(), contextlib.suppress(UnexpectedVersionError):
                parts = self._parts_for(events, may_guess=attempt == 0)
                if tracking is not None:
                    parts.append(part_for(self.streams, tracking))
                offsets = self.streams.append_all(parts)
                break
        return [offset + 1 for offset in offsets[: len(events)]]

    def _parts_for(self, events: Sequence[StoredEvent], may_guess: bool) -> list[Part]:
        parts = []
        ends: dict[str, tuple[int, int]] = {}
        for event in events:
            stream = stored.stream_of(event.originator_id)
            own = event.originator_version
            version, next_own = ends.get(stream) or self._end_of(stream, own, may_guess)
            if own != next_own:
                raise IntegrityError(
                    f"the next event of {event.originator_id} must have version {next_own}, but it "
                    f"has {own}. Load the aggregate again"
                )
            parts.append((stream, version, [stored.encode(event)]))
            ends[stream] = version + 1, own + 1
        return parts

    def _end_of(self, stream: str, own: int, may_guess: bool) -> tuple[int, int]:
        """The version of the stream, and the own version that its next event must have.

        It can guess that the aggregate begins with 0 or 1. The append fails if that is wrong.
        """
        if may_guess and own <= 1:
            return 0, own
        last = self._last(stream, own - 1 if may_guess else 1)
        return (0, own) if last is None else (last.version, stored.version_of(last) + 1)

    def _last(self, stream: str, start: int = 1) -> Event | None:
        return next(self.streams.read(stream, start, reverse=True), None)

    def select_events(
        self,
        originator_id: UUID | str,
        *,
        gt: int | None = None,
        lte: int | None = None,
        desc: bool = False,
        limit: int | None = None,
    ) -> list[StoredEvent]:
        stream = stored.stream_of(originator_id)
        with translating_errors():
            start, stop = (1, None) if gt is None and lte is None else self._range(stream, gt, lte)
            events = itertools.islice(self.streams.read(stream, start, stop, reverse=desc), limit)
            return [stored.stored_event(originator_id, event) for event in events]

    def _range(self, stream: str, gt: int | None, lte: int | None) -> tuple[int, int]:
        """Turns own versions into those of the stream."""
        last = self._last(stream)
        if last is None:
            return 0, 0
        shift = last.version - stored.version_of(last)
        start = 0 if gt is None else gt + shift + 1
        stop = last.version + 1 if lte is None else min(last.version, lte + shift) + 1
        return max(start, 0), max(stop, 0)


class ApplicationRecorder(AggregateRecorder, persistence.ApplicationRecorder):
    """Records the events of aggregates, and gives them in their global order."""

    def insert_events(self, stored_events: Sequence[StoredEvent], **kwargs: Any) -> list[int]:
        return self._insert(stored_events, None)

    def select_notifications(
        self,
        start: int | None,
        limit: int,
        stop: int | None = None,
        topics: Sequence[str] = (),
        *,
        inclusive_of_start: bool = True,
    ) -> list[Notification]:
        first = 0 if start is None else max(0, start - 1 if inclusive_of_start else start)
        with translating_errors():
            events = self.streams.read_all(first, None if stop is None else max(0, stop))
            wanted = filter(None, (_if_wanted(event, topics) for event in events))
            return list(itertools.islice(wanted, limit))

    def max_notification_id(self) -> int | None:
        with translating_errors():
            events = self.streams.read_all(reverse=True)
            return next((it.offset + 1 for it in events if not stored.is_tracking(it)), None)

    def subscribe(self, gt: int | None = None, topics: Sequence[str] = ()) -> Subscription:
        return Subscription(self, gt, topics)


def _if_wanted(event: Event, topics: Sequence[str]) -> Notification | None:
    if stored.is_tracking(event):
        return None
    notification = stored.notification(event)
    return notification if not topics or notification.topic in topics else None


class Subscription(persistence.Subscription[ApplicationRecorder]):
    """Gives the notifications, and then waits for new ones, also from other processes."""

    def __init__(self, recorder: ApplicationRecorder, gt: int | None, topics: Sequence[str]) -> None:
        super().__init__(recorder, gt, topics)
        with translating_errors():
            self._follower = recorder.streams.follow(gt or 0, timeout=_PAUSE)

    def __next__(self) -> Notification:
        with translating_errors():
            while not self._has_been_stopped:
                event = next(self._follower, None)
                if event is None:
                    # This fails once the streams are closed. The follower would only end.
                    self._recorder.streams.follow()
                elif notification := _if_wanted(event, self._topics):
                    return notification
        raise StopIteration


class ProcessRecorder(TrackingRecorder, ApplicationRecorder, persistence.ProcessRecorder):
    """Records events together with the progress that has caused them, in one atomic step."""

    def insert_events(self, stored_events: Sequence[StoredEvent], **kwargs: Any) -> list[int]:
        return self._insert(stored_events, kwargs.get("tracking"))
