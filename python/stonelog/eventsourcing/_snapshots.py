"""Stores snapshots, which have gaps between their versions and can come in any order.

Invariant: each snapshot is the only event of a stream, whose name ends with its version.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any
from uuid import UUID

from eventsourcing import persistence
from eventsourcing.persistence import IntegrityError, StoredEvent

from .._errors import UnexpectedVersionError
from ._stored import Recorder, encode, stored_event, stream_of, translating_errors


def _name(originator_id: UUID | str, version: int) -> str:
    return f"{stream_of(originator_id)}/{version}"


class SnapshotRecorder(Recorder, persistence.AggregateRecorder):
    """Records the snapshots of aggregates."""

    def insert_events(self, stored_events: Sequence[StoredEvent], **kwargs: Any) -> None:
        with translating_errors():
            try:
                self.streams.append_all(
                    (_name(it.originator_id, it.originator_version), 0, [encode(it)])
                    for it in stored_events
                )
            except UnexpectedVersionError as error:
                raise IntegrityError(f"the snapshot {error.stream} is already recorded") from error

    def select_events(
        self,
        originator_id: UUID | str,
        *,
        gt: int | None = None,
        lte: int | None = None,
        desc: bool = False,
        limit: int | None = None,
    ) -> list[StoredEvent]:
        prefix = stream_of(originator_id) + "/"
        with translating_errors():
            endings = (name.removeprefix(prefix) for name in self.streams.names(prefix))
            # The others belong to an id that begins with this one.
            versions = (int(ending) for ending in endings if "/" not in ending)
            wanted = [it for it in versions if (gt is None or it > gt) and (lte is None or it <= lte)]
            return [
                stored_event(originator_id, event)
                for version in sorted(wanted, reverse=desc)[:limit]
                for event in self.streams.read(_name(originator_id, version))
            ]
