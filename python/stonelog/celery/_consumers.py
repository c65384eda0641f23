"""The consumers of one channel, which share its prefetch count.

Invariant: they take turns, so that the backlog of one queue starves no other.
"""

from __future__ import annotations

import sys
from collections import OrderedDict
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from . import _worker
from ._deliveries import Delivery
from ._sources import QueueSource, Source


class Consumer(NamedTuple):
    source: Source
    no_ack: bool
    callback: Callable[[Any], object]


class Unacknowledged(NamedTuple):
    delivery: Delivery
    title: str
    task_id: str


class Consumers:
    def __init__(self) -> None:
        self.prefetch_count = 0
        # By their delivery tags.
        self.unacknowledged: dict[int, Unacknowledged] = {}
        # Both are by the consumers' tags, in the order of their next turns.
        self._to_deliver: OrderedDict[str, Consumer] = OrderedDict()
        self._to_ask: OrderedDict[str, QueueSource] = OrderedDict()

    def add(self, tag: str, consumer: Consumer) -> None:
        self.cancel(tag)
        self._to_deliver[tag] = consumer
        if isinstance(consumer.source, QueueSource):
            self._to_ask[tag] = consumer.source

    def cancel(self, tag: str) -> None:
        self._to_ask.pop(tag, None)
        if consumer := self._to_deliver.pop(tag, None):
            consumer.source.close()

    def _room(self) -> int:
        return (self.prefetch_count or sys.maxsize) - len(self.unacknowledged)

    def collect(self) -> None:
        for consumer in list(self._to_deliver.values()):
            consumer.source.collect()

    def ask(self) -> None:
        if not self._to_ask:
            return
        room = self._room() - sum(source.reserved() for source in self._to_ask.values())
        for tag, source in list(self._to_ask.items()):
            before = source.reserved()
            if source.ask(room):
                room -= source.reserved() - before
                self._to_ask.move_to_end(tag)

    def _next_tag(self) -> str | None:
        for tag, (source, no_ack, _) in list(self._to_deliver.items()):
            # The job of a queue has had its room since its take.
            if source.has_more() and (no_ack or tag in self._to_ask or self._room() > 0):
                return tag
        return None

    def has_more(self) -> bool:
        return self._next_tag() is not None

    def next(self) -> tuple[Consumer, Delivery] | None:
        while (tag := self._next_tag()) is not None:
            self._to_deliver.move_to_end(tag)
            consumer = self._to_deliver[tag]
            if delivery := consumer.source.next():
                return consumer, delivery
        return None

    def has_arrived_jobs(self) -> bool:
        return any(source.has_more() for source in self._to_ask.values())

    def is_job_coming(self) -> bool:
        return any(source.is_fetching_first_job() for source in self._to_ask.values())

    def deliveries(self) -> Iterator[Delivery]:
        for each in list(self.unacknowledged.values()):
            yield each.delivery

    def give_back(self) -> None:
        while self.unacknowledged:
            _, last = self.unacknowledged.popitem()
            if _worker.is_terminating():
                last.delivery.interrupt()
            else:
                last.delivery.give_back()

    def close(self) -> None:
        for tag in list(self._to_deliver):
            self.cancel(tag)
        self.give_back()
