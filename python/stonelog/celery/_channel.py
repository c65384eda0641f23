"""kombu's channel: the calls of AMQP, on durable queues and on mailboxes.

Invariant: a message that comes back is the same job. kombu's own restore would publish a copy.
"""

from __future__ import annotations

import functools
import math
from collections.abc import Callable
from typing import Any, cast

from amqp.protocol import queue_declare_ok_t
from kombu.exceptions import ChannelError
from kombu.transport import base, virtual
from kombu.utils.uuid import uuid

from . import _mailboxes, _messages, _worker
from ._bindings import Binding
from ._broker import Broker, count_due
from ._consumers import Consumer, Consumers, Unacknowledged
from ._deliveries import Delivery, FromMailbox, FromQueue
from ._errors import as_kombu_errors
from ._mailboxes import Mailbox
from ._messages import Message, UnreadableError
from ._sources import MailboxSource, QueueSource, Source


def _with_kombu_errors[_Method: Callable[..., Any]](method: _Method) -> _Method:
    @functools.wraps(method)
    def call(channel: Channel, /, *arguments: Any, **options: Any) -> Any:
        with as_kombu_errors(channel.broker.directory):
            return method(channel, *arguments, **options)

    return cast(_Method, call)


class Channel(virtual.Channel):  # type: ignore[misc, unused-ignore]
    do_restore = False
    supports_fanout = True

    def __init__(self, connection: Any, **options: Any) -> None:
        super().__init__(connection, **options)
        self.broker: Broker = connection.broker
        self.consumers = Consumers()
        self._subscriptions: dict[str, Mailbox] = {}

    def _mailbox(self, queue: str) -> Mailbox | None:
        return _mailboxes.find(self.broker.files, queue)

    def prepare_queue_arguments(self, arguments: dict[str, Any], **options: Any) -> Any:
        return base.to_rabbitmq_queue_arguments(arguments, **options)

    def _declare_mailbox(self, queue: str, arguments: dict[str, Any]) -> None:
        # Celery gives commands and events a time to live, but not results and broadcast tasks.
        may_drop = "x-message-ttl" in arguments
        expires = (arguments.get("x-expires") or math.inf) / 1000
        mailbox = _mailboxes.declare(self.broker.files, queue, may_drop=may_drop, expires=expires)
        if may_drop:
            self._subscriptions[queue] = mailbox
        is_named = not _mailboxes.has_generated_name(queue) and _mailboxes.is_for_events(queue)
        if is_named and self.broker.queues.find(queue) is not None:
            # Release 0.1.7 has stored these events in a queue, which would grow for ever.
            self.broker.delete_queue(queue)

    @_with_kombu_errors
    def queue_declare(self, queue: str | None = None, passive: bool = False, **options: Any) -> Any:
        queue = queue or f"amq.gen-{uuid()}"
        if passive:
            return super().queue_declare(queue, passive=True)
        if _mailboxes.is_mailbox(queue, options):
            self._declare_mailbox(queue, options.get("arguments") or {})
            # `rpc` declares its mailbox for each task, and a count would read the whole folder.
            return queue_declare_ok_t(queue, 0, 0)
        return queue_declare_ok_t(queue, self.broker.declare_queue(queue), 0)

    def _has_queue(self, queue: str, **_: Any) -> bool:
        return self._mailbox(queue) is not None or self.broker.queues.find(queue) is not None

    def _size(self, queue: str) -> int:
        if mailbox := self._mailbox(queue):
            return len(mailbox.names())
        found = self.broker.queues.find(queue)
        return 0 if found is None else count_due(found)

    def _is_empty(self, queue: str) -> bool:
        """Unlike `_size`, it counts the delayed tasks."""
        if mailbox := self._mailbox(queue):
            return not mailbox.names()
        found = self.broker.queues.find(queue)
        return found is None or len(found) == 0

    @_with_kombu_errors
    def queue_purge(self, queue: str, **_: Any) -> int:
        if mailbox := self._mailbox(queue):
            return len(list(iter(mailbox.take, None)))
        found = self.broker.queues.find(queue)
        return 0 if found is None else found.clear()

    @_with_kombu_errors
    def queue_delete(
        self, queue: str, if_unused: bool = False, if_empty: bool = False, **_: Any
    ) -> None:
        if if_empty and not self._is_empty(queue):
            return
        if mailbox := self._mailbox(queue):
            self._subscriptions.pop(queue, None)
            mailbox.delete()
        else:
            self.broker.delete_queue(queue)

    def _binding(self, queue: str, exchange: str | None, routing_key: str | None) -> Binding:
        exchange = exchange or "amq.direct"
        kind = self.state.exchanges.get(exchange, {}).get("type", "direct")
        if kind not in self.exchange_types:
            raise ChannelError(f"the exchange {exchange!r} must be direct, topic or fanout")
        return Binding(exchange, kind, routing_key or "", queue)

    @_with_kombu_errors
    def queue_bind(
        self, queue: str, exchange: str | None = None, routing_key: str = "", *_: Any, **__: Any
    ) -> None:
        binding = self._binding(queue, exchange, routing_key)
        if mailbox := self._mailbox(queue):
            mailbox.bind(binding)
        else:
            self.broker.bind(binding)

    @_with_kombu_errors
    def queue_unbind(
        self, queue: str, exchange: str | None = None, routing_key: str = "", *_: Any, **__: Any
    ) -> None:
        binding = self._binding(queue, exchange, routing_key)
        if mailbox := self._mailbox(queue):
            mailbox.unbind(binding)
            return
        for stored in self.broker.bindings.of(binding.exchange):
            # This process may not know the type of the exchange.
            if stored._replace(type=binding.type) == binding:
                self.broker.bindings.remove(stored)

    @_with_kombu_errors
    def exchange_delete(self, exchange: str, *_: Any, **__: Any) -> None:
        for binding in self.broker.bindings.of(exchange):
            self.broker.bindings.remove(binding)
        self.state.exchanges.pop(exchange, None)

    @_with_kombu_errors
    def list_bindings(self) -> list[tuple[str, str, str]]:
        return [(it.queue, it.exchange, it.routing_key) for it in self.broker.bindings.all()]

    @_with_kombu_errors
    def basic_publish(self, message: Message, exchange: str, routing_key: str, **_: Any) -> None:
        message["properties"]["delivery_info"] = {"exchange": exchange, "routing_key": routing_key}
        self.broker.publish(message, exchange or "", routing_key or "")

    @_with_kombu_errors
    def basic_consume(
        self, queue: str, no_ack: bool, callback: Callable[..., Any], consumer_tag: str, **_: Any
    ) -> None:
        waiter, endings = self.connection.waiter, self.connection.endings
        source: Source
        if mailbox := self._mailbox(queue):
            source = MailboxSource(mailbox, waiter, self.connection.is_job_coming)
        else:
            source = QueueSource(queue, self.broker, waiter, endings)
        self.consumers.add(consumer_tag, Consumer(source, no_ack, callback))
        waiter.wake()

    def basic_cancel(self, consumer_tag: str) -> None:
        self.consumers.cancel(consumer_tag)

    def basic_qos(
        self, prefetch_size: int = 0, prefetch_count: int = 0, *_: Any, **__: Any
    ) -> None:
        self.consumers.prefetch_count = prefetch_count
        self.connection.notice_room()

    def decode_body(self, body: Any, encoding: str | None = None) -> Any:
        """A moved message can still name the encoding of its former broker."""
        return body

    def _as_kombu_message(self, delivery: Delivery, no_ack: bool) -> Any:
        try:
            message = _messages.decode(delivery.data)
        except UnreadableError as error:
            delivery.set_aside(str(error))
            self.connection.notice_room()
            return None
        title = _messages.title(message)
        if delivery.is_postponed(title, self.consumers.deliveries()):
            self.connection.notice_room()
            return None
        tag = next(self._delivery_tags)
        message["properties"]["delivery_tag"] = tag
        message["properties"]["delivery_info"]["redelivered"] = delivery.is_repeated
        if no_ack:
            delivery.ack()
        else:
            task_id = _messages.task_id(message)
            self.consumers.unacknowledged[tag] = Unacknowledged(delivery, title, task_id)
        return self.Message(message, channel=self)

    def deliver_one(self) -> bool:
        while found := self.consumers.next():
            consumer, delivery = found
            if message := self._as_kombu_message(delivery, consumer.no_ack):
                consumer.callback(message)
                return True
        return False

    def _take(self, queue: str) -> Delivery | None:
        if mailbox := self._mailbox(queue):
            letter = mailbox.take()
            return None if letter is None else FromMailbox(mailbox, letter)
        found = self.broker.queues.find(queue)
        jobs = None if found is None else found.take_batch(1, timeout=0)
        return FromQueue(queue, jobs[0], self.connection.endings) if jobs else None

    @_with_kombu_errors
    def basic_get(self, queue: str, no_ack: bool = False, **_: Any) -> Any:
        while delivery := self._take(queue):
            if message := self._as_kombu_message(delivery, no_ack):
                return message
        return None

    def _forget(self, tag: int) -> Unacknowledged | None:
        """`None` if it has needed no acknowledgement, or has gone back with the channel."""
        found = self.consumers.unacknowledged.pop(tag, None)
        if found is not None:
            self.connection.notice_room()
        return found

    def basic_ack(self, delivery_tag: int, multiple: bool = False) -> None:
        tags = [delivery_tag]
        if multiple:
            tags = [tag for tag in list(self.consumers.unacknowledged) if tag <= delivery_tag]
        for delivery, _, task_id in filter(None, map(self._forget, tags)):
            if not _worker.holds_back(task_id, delivery.ack_on_any_thread):
                delivery.ack()

    def basic_reject(self, delivery_tag: int, requeue: bool = False) -> None:
        if found := self._forget(delivery_tag):
            delivery, title, _ = found
            if requeue:
                delivery.requeue()
            else:
                delivery.set_aside(f"Celery has rejected {title}. The worker's log says why")

    def basic_recover(self, requeue: bool = False) -> None:
        self.consumers.give_back()
        self.connection.notice_room()

    @_with_kombu_errors
    def close(self) -> None:
        if not self.closed and not self.connection.is_inherited():
            self.consumers.close()
            for mailbox in self._subscriptions.values():
                if not mailbox.readers:
                    mailbox.delete()
        super().close()
