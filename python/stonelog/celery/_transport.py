"""kombu's transport: one connection, which delivers the messages of its channels.

Invariant: a forked child that closes its parent's connection changes nothing for the parent.
"""

from __future__ import annotations

import math
import os
import time
from functools import cached_property
from typing import Any

from amqp.exceptions import RecoverableConnectionError
from kombu.transport import virtual

from .. import _native
from . import _worker
from ._broker import Broker, directory_in
from ._channel import Channel
from ._deliveries import Endings
from ._errors import UnavailableError, as_kombu_errors
from ._waiting import Waiter


def adopt_spool(sender: Any, **_: object) -> None:
    """For a worker that is ready. `sender` is its consumer."""
    if not _worker.is_main_process():
        return
    with sender.app.connection_for_write() as connection:
        if isinstance(connection.transport, Transport):
            connection.connect()
            connection.transport.broker.adopt_spool()


class Transport(virtual.Transport):  # type: ignore[misc, unused-ignore]
    """What kombu uses for `stonelog://`. Programs need only its name, and none of its members."""

    client: Any
    channels: Any

    Channel = Channel
    # kombu's own parser would make the path relative.
    can_parse_url = True
    driver_type = "stonelog"
    driver_name = "stonelog"
    implements = virtual.Transport.implements.extend(
        asynchronous=True, exchange_type=frozenset(["direct", "topic", "fanout"])
    )
    connection_errors: Any = (*virtual.Transport.connection_errors, UnavailableError)
    # kombu repeats a send after these errors, so none of ours is among them.
    recoverable_connection_errors = (RecoverableConnectionError,)

    def __init__(self, client: Any, **options: Any) -> None:
        super().__init__(client, **options)
        self._process = os.getpid()
        self._hub: Any = None

    # A connection that only sends needs neither of these, and so no descriptor.
    @cached_property
    def waiter(self) -> Waiter:
        return Waiter()

    @cached_property
    def endings(self) -> Endings:
        return Endings(self.waiter)

    def driver_version(self) -> str:
        return _native.VERSION

    def as_uri(self, uri: str, include_password: bool = False, mask: str = "**") -> str:
        return uri

    def is_inherited(self) -> bool:
        return self._process != os.getpid()

    def establish_connection(self) -> Any:
        self._process = os.getpid()
        _worker.on_connection()
        directory = directory_in(self.client.hostname)
        with as_kombu_errors(directory):
            self.broker = Broker(directory, self.client.transport_options)
        return super().establish_connection()

    def close_connection(self, connection: Any) -> None:
        super().close_connection(connection)
        if not self.is_inherited():
            self.unregister_from_event_loop(connection, self._hub)

    def register_with_event_loop(self, connection: Any, loop: Any) -> None:
        self._hub = loop
        self.waiter.attach(loop, self._on_wake)
        loop.on_tick.add(self._before_sleep)

    def unregister_from_event_loop(self, connection: Any, loop: Any) -> None:
        if self._hub is not None:
            self._hub.on_tick.discard(self._before_sleep)
            self._hub = None
            self.waiter.detach()
            self.endings.wait()

    def notice_room(self) -> None:
        """Another greenlet may sleep in `drain_events`. The event loop looks before each sleep."""
        if self._hub is None and "waiter" in vars(self):
            self.waiter.wake()

    def is_job_coming(self) -> bool:
        return any(channel.consumers.is_job_coming() for channel in self.channels)

    def _collect_and_ask(self) -> None:
        self.endings.collect()
        for channel in self.channels:
            channel.consumers.collect()
            channel.consumers.ask()

    def _before_sleep(self) -> None:
        for channel in self.channels:
            channel.consumers.ask()
            if channel.consumers.has_more():
                self.waiter.wake()

    def _on_wake(self) -> None:
        self._collect_and_ask()
        # The solo pool runs a task in this call, and sends its acknowledgement only afterwards.
        for channel in list(self.channels):
            channel.deliver_one()

    def _deliver_some(self) -> bool:
        """Delivers the jobs that have arrived, or one message of a mailbox: `inspect` counts."""
        with as_kombu_errors(self.broker.directory):
            self._collect_and_ask()
        has_delivered = False
        for channel in list(self.channels):
            has_delivered |= channel.deliver_one()
            while channel.consumers.has_arrived_jobs():
                has_delivered |= channel.deliver_one()
        return has_delivered

    def drain_events(self, connection: Any, timeout: float | None = None, **_: Any) -> None:
        deadline = math.inf if timeout is None else time.monotonic() + timeout
        # Without this look at the pipes, a busy queue would starve the mailboxes.
        self.waiter.sleep(-math.inf)
        while not self._deliver_some():
            if time.monotonic() >= deadline:
                raise TimeoutError()
            self.waiter.sleep(deadline)
