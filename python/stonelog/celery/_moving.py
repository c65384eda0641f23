"""Moves tasks to another broker.

Invariant: a task leaves its queue only after the other broker has accepted it.
"""

from __future__ import annotations

import os
from typing import Any

import kombu

from .._errors import UsageError
from .._named import NamedQueues
from .._queue import Queue
from . import _messages
from ._broker import Broker, directory_in
from ._errors import logger
from ._messages import Message, UnreadableError


def _publish(producer: Any, target: Any, message: Message) -> None:
    properties = dict(message["properties"])
    del properties["delivery_info"]
    # It would count from now. The worker still obeys the task's own `expires`.
    properties.pop("expiration", None)
    producer.publish(
        message["body"],
        exchange="",
        routing_key=target.name,
        declare=[target],
        headers=message["headers"],
        content_type=message["content-type"],
        content_encoding=message["content-encoding"],
        **properties,
    )


def _move_queue(queue: Queue, producer: Any, target: Any) -> int:
    moved = 0
    for job in queue.jobs():
        if job.state not in ("waiting", "delayed"):
            continue
        try:
            message = _messages.decode(job.data)
        except UnreadableError as error:
            logger.warning("job %d stays in the queue %r: %s", job.id, target.name, error)
            continue
        _publish(producer, target, message)
        queue.cancel([job.id])
        moved += 1
    stats = queue.stats()
    if stats.running or stats.failed:
        text = "the queue %r keeps %d tasks that workers have, and %d that were set aside"
        logger.warning(text, target.name, stats.running, stats.failed)
    return moved


def move_tasks(old_url: str, app: Any) -> int:
    """Moves the waiting and delayed tasks from `old_url` to the broker of `app`. Returns how many.

    1. Change the URL, and restart the senders and beat. For Redis, reverse your priorities.
    2. Stop the old workers. Retry the tasks that were set aside, if you want to keep them.
    3. Call `move_tasks("stonelog:///var/lib/shop/tasks", app)`, and start the workers again.

    Each task keeps its id, queue, `eta` and priority. It leaves the directory only after the new
    broker has accepted it. After an interruption, call this again: one task may then arrive twice.
    """
    directory = directory_in(old_url)
    if not os.path.isdir(directory):
        raise UsageError(f"there is no directory {directory!r}. Pass the URL of the old broker")
    queues = NamedQueues(directory)
    with app.connection_for_write(transport_options={"confirm_publish": True}) as connection:
        is_ours = connection.transport.driver_type == "stonelog"
        if is_ours and directory_in(connection.hostname) == directory:
            raise UsageError(f"the app still has the broker {old_url}. Give it the new one first")
        producer = kombu.Producer(connection)
        old_broker = Broker(directory, {})
        for file in old_broker.spool.names():
            old_broker.move_from_spool(file)
        moved = 0
        for name in queues.names():
            try:
                target = app.amqp.queues[name]
            except KeyError:
                target = kombu.Queue(name)
            with queues.open_briefly(name) as queue:
                moved += _move_queue(queue, producer, target)
        return moved
