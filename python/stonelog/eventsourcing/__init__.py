"""The persistence module for the package `eventsourcing`.

    PERSISTENCE_MODULE=stonelog.eventsourcing STONELOG_DIRECTORY=/var/lib/shop python shop.py

Each application has a folder in that directory, with its events and its snapshots as `Streams`.
"""

from __future__ import annotations

import threading
from pathlib import Path
from urllib.parse import quote

from eventsourcing import persistence
from eventsourcing.utils import Environment, EnvType, resolve_topic

from .._streams import Streams
from ._events import AggregateRecorder, ApplicationRecorder, ProcessRecorder
from ._snapshots import SnapshotRecorder
from ._stored import translating_errors
from ._tracking import TrackingRecorder

__all__ = [
    "AggregateRecorder",
    "ApplicationRecorder",
    "Factory",
    "ProcessRecorder",
    "SnapshotRecorder",
    "TrackingRecorder",
]


def _folder_name(name: str) -> str:
    return quote(name, safe="").replace(".", "%2E")


class Factory(persistence.InfrastructureFactory[TrackingRecorder]):
    """Makes the recorders of one application. `close` closes all of them."""

    STONELOG_DIRECTORY = "STONELOG_DIRECTORY"

    def __init__(self, env: Environment | EnvType | None) -> None:
        super().__init__(env)
        directory = self.env.get(self.STONELOG_DIRECTORY)
        # A default would give an empty store to a program that starts in another directory.
        if not directory:
            keys = " or ".join(self.env.create_keys(self.STONELOG_DIRECTORY))
            raise OSError(f"Stonelog needs a directory for the events. Set {keys}")
        self._directory = Path(directory, _folder_name(self.env.name)).absolute()
        self._opened: dict[str, Streams] = {}
        self._lock = threading.Lock()

    def _streams(self, purpose: str = "events") -> Streams:
        with self._lock, translating_errors():
            if purpose not in self._opened:
                self._opened[purpose] = Streams(self._directory / _folder_name(purpose))
            return self._opened[purpose]

    def _chosen[T](self, key: str, default: type[T]) -> type[T]:
        topic = self.env.get(key)
        chosen: type[T] = resolve_topic(topic) if topic else default
        if not issubclass(chosen, default):
            raise TypeError(f"{key} must name a subclass of {__name__}.{default.__name__}")
        return chosen

    def aggregate_recorder(self, purpose: str = "events") -> persistence.AggregateRecorder:
        recorder = SnapshotRecorder if purpose == "snapshots" else AggregateRecorder
        return recorder(self._streams(purpose))

    def application_recorder(self) -> ApplicationRecorder:
        return self._chosen(self.APPLICATION_RECORDER_TOPIC, ApplicationRecorder)(self._streams())

    def tracking_recorder(
        self, tracking_recorder_class: type[TrackingRecorder] | None = None
    ) -> TrackingRecorder:
        key = self.TRACKING_RECORDER_TOPIC
        return (tracking_recorder_class or self._chosen(key, TrackingRecorder))(self._streams())

    def process_recorder(self) -> ProcessRecorder:
        return self._chosen(self.PROCESS_RECORDER_TOPIC, ProcessRecorder)(self._streams())

    def close(self) -> None:
        with self._lock, translating_errors():
            while self._opened:
                self._opened.popitem()[1].close()
