"""A broker for Celery that needs no server. The manual is docs/library/TASKS.md.

Set the broker URL to a directory: `stonelog:///var/lib/shop/tasks`. kombu then imports this module
through `_stonelog_kombu`. If kombu says "No such transport", import this module yourself.

Options:
    `broker_transport_options` accepts these options of `stonelog.Queue`: `durability`,
    `auto_repair`, `lock_timeout`, `file_mode` and `max_tracked_jobs`. The last one limits how many
    tasks in each queue can be delayed, be set aside (dead-lettered) or have a priority. Its default
    here is two million, and all processes should have the same value.

    The broker ignores a message's `expiration`, and a queue's `max_length` and `expires`. Celery
    ignores `worker_disable_prefetch` with this broker, so set `worker_prefetch_multiplier = 1`
    instead. With `task_protocol = 1`, delayed tasks wait in a worker instead of on the disk.

kombu's calls:
    `queue_declare` counts the tasks that a worker could get now, including those that are due
    within 10 s. `queue_delete` also removes delayed tasks, and its `if_empty` counts them. It
    removes the queue's folder too, unless the queue has a consumer or an unacknowledged task.

Revoked and paused tasks:
    `revoke` searches all queues, and removes up to 8 delayed tasks that have the given id. A worker
    then reports the task as revoked, with the reason "expired".

    A kill counts against all tasks that the worker had, so the innocent ones are paused too. The
    pauses are randomised, so that these tasks do not run beside the guilty one again. After its
    pause, a task also waits for any other such task that the worker has had for two minutes.

Messages that a worker keeps:
    While the disk or a queue is full, or a queue's owner is frozen, a worker logs a warning and
    keeps the messages that it sends. It drops events and commands on a full disk.

    - With `task_acks_late`, they stay in memory. If the worker is killed or stops, the tasks that
      sent them run again.
    - Without it, or with `worker_deduplicate_successful_tasks`, each task that is sent goes into a
      file, and after a kill the next worker that starts pushes it. If the disk has no room for the
      file, the sending task blocks, at most until its time limit.
    - `rpc` results are lost if the worker ends first. On a full disk, a kill also loses the
      broadcasts and the errbacks of a task that is already acknowledged.
    - If a task sends from a thread of its own, the worker cannot tell which task it was, so all
      tasks that run in that process count as senders. A warm shutdown then waits until the message
      is stored.
    - When the messages exceed 64 MiB, the worker takes no more tasks. Above 128 MiB, the sends of
      its tasks block.
    - With `worker_pool_start_method = "spawn"`, the worker cannot keep the messages of its
      children, so a task blocks in its send, at most until its time limit.

A frozen owner:
    A task that a worker sends while the queue's owner is frozen can be stored twice. A worker that
    is shutting down gives up after about 20 s, and its last tasks may then run again. With gevent,
    it waits for the owner instead. With eventlet, each call to a queue blocks the whole worker,
    even while the call only waits for the disk.

A failed sync, with an interval as `durability`:
    The next `delay` in each sender raises `OperationalError` and stores nothing. One `revoke` can
    fail in the same way. Workers log the failure and continue.

Mailboxes:
    Commands, replies, events, broadcast tasks and `rpc` results go to temporary queues called
    mailboxes. A mailbox is not synced to disk, and disappears with the process that declared it.
    Senders never wait for its reader, so a dead or frozen reader blocks nobody. A mailbox keeps
    only the newest 10,000 events or commands, and drops unread results after `result_expires`.

    One of your own queues is a mailbox if it is `exclusive`, or if it has `auto_delete` and a name
    such as `UUID` or `PREFIX.UUID`. Its tasks disappear with its reader, and sending one raises
    `OperationalError` while it has none. So does a broadcast while no worker runs.

Space:
    A queue takes less than 4 MiB, plus its tasks. docs/FORMAT.md describes the files.
"""

from __future__ import annotations

from celery import signals
from kombu.transport import TRANSPORT_ALIASES

from . import _transport, _worker
from ._moving import move_tasks
from ._transport import Transport

__all__ = ["Transport", "move_tasks"]


def _let_workers_talk(**_: object) -> None:
    """Celery has a list of the brokers on which a new worker learns the others' revoked tasks."""
    from celery.worker.consumer import Gossip, Mingle

    for step in (Gossip, Mingle):
        step.compatible_transports = {*step.compatible_transports, Transport.driver_type}


# kombu has no entry point for transports.
TRANSPORT_ALIASES["stonelog"] = "stonelog.celery:Transport"
signals.worker_init.connect(_let_workers_talk)
signals.worker_init.connect(_worker.on_start)
signals.worker_ready.connect(_transport.adopt_spool)
signals.worker_process_init.connect(_worker.on_child_start)
signals.beat_embedded_init.connect(_worker.on_child_start)
signals.worker_shutdown.connect(_worker.on_shutdown)
