"""How the objects of `eventsourcing` become streams and events, and its errors.

Invariant: these names and bytes are stored data, so each later release must read them. They are
described in docs/FORMAT.md.
"""

from __future__ import annotations

import contextlib
import struct
from collections.abc import Iterator
from uuid import UUID

from eventsourcing import persistence
from eventsourcing.persistence import Notification, StoredEvent

from .._errors import DamagedError, Error, UsageError
from .._streams import Event, Streams

type Part = tuple[str, int, list[bytes]]

TRACKING_PREFIX = "$tracking/"
# Whether the id is a UUID, the event's own version, and the length of its topic.
_HEAD = struct.Struct("<?qH")


class Recorder:
    """What all recorders share."""

    def __init__(self, streams: Streams) -> None:
        self.streams = streams


@contextlib.contextmanager
def translating_errors() -> Iterator[None]:
    try:
        yield
    except (UsageError, struct.error) as error:
        raise persistence.DataError(str(error)) from error
    except DamagedError as error:
        raise persistence.DatabaseError(str(error)) from error
    except Error as error:
        raise persistence.OperationalError(str(error)) from error


def stream_of(originator_id: UUID | str) -> str:
    """One leading dollar sign is kept for the module's own streams."""
    name = str(originator_id)
    return "$" + name if name.startswith("$") else name


def encode(event: StoredEvent) -> bytes:
    topic = event.topic.encode()
    is_uuid = isinstance(event.originator_id, UUID)
    return _HEAD.pack(is_uuid, event.originator_version, len(topic)) + topic + event.state


def version_of(event: Event) -> int:
    """The event's own version. An aggregate can begin with any, but a stream begins with 1."""
    return int(_HEAD.unpack_from(event.data)[1])


def _fields(data: bytes) -> tuple[int, str, bytes]:
    _, version, length = _HEAD.unpack_from(data)
    topic_end = _HEAD.size + length
    return version, data[_HEAD.size : topic_end].decode(), data[topic_end:]


def stored_event(originator_id: UUID | str, event: Event) -> StoredEvent:
    return StoredEvent(originator_id, *_fields(event.data))


def is_tracking(event: Event) -> bool:
    return event.stream.startswith(TRACKING_PREFIX)


def notification(event: Event) -> Notification:
    name = event.stream.removeprefix("$")
    originator_id = UUID(name) if event.data[0] else name
    return Notification(originator_id, *_fields(event.data), id=event.offset + 1)
