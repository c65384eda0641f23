"""A broker for Celery that needs no server. The manual is docs/library/TASKS.md.

Set the broker to a directory: `stonelog:///var/lib/shop/tasks`. kombu then imports this module,
through `_stonelog_kombu`. If it says "No such transport", import this module yourself.

Options:
    `broker_transport_options` can have the queue's `durability`, `lock_timeout`, `file_mode` and
    `max_tracked_jobs`. The last is two million here. It limits each queue's tasks that are delayed,
    set aside or have a priority. Give all processes the same value.

    Ignored are a message's `expiration`, and a queue's `max_length` and `expires`. Celery ignores
    `worker_disable_prefetch`, so set `worker_prefetch_multiplier = 1`. With `task_protocol = 1`,
    delayed tasks wait in a worker.

kombu's calls:
    `queue_declare` counts the tasks that a worker could get now, which includes those that are due
    within 10 s. `queue_delete` also removes delayed tasks, and `if_empty` counts them. It removes
    the queue's folder too, unless the queue has a consumer or an unacknowledged task.

Revoked and paused tasks:
    `revoke` visits all queues, and removes up to 8 delayed tasks with that id. A worker then
    reports the task as revoked, with the reason "expired".

    If a task kills its worker, the worker's other tasks pause too, for other times. After its
    pause, a task also waits for any other such task that the worker has had for two minutes.

Messages that a worker keeps:
    A worker keeps its own messages in memory while the disk or a queue is full, or a queue's owner
    is frozen. It logs a warning. Events and commands are dropped on a full disk.

    - If it is killed or stops, the tasks that sent them run again, and `rpc` results are lost.
    - With `worker_deduplicate_successful_tasks`, Celery can skip those tasks, which ends chains.
    - Without `task_acks_late`, a kill loses them, and a warm shutdown waits until they are stored.
    - If a task sends from a thread of its own, all tasks that run in its process count as senders.
      A warm shutdown then waits until the message is stored.
    - Above 64 MiB, it takes no more tasks. Above 128 MiB, the sends of its tasks wait.
    - With `worker_pool_start_method = "spawn"`, each task waits in its send, until its time limit.

A frozen owner:
    A task that a worker sends meanwhile can be stored twice. A worker that stops gives up after
    about 20 s, and its last tasks may run again. With gevent, it waits for the owner. With
    eventlet, each call to a queue blocks the whole worker, also while it waits for the disk.

A failed sync, with an interval as `durability`:
    Each sender's next `delay` raises `OperationalError`, and stores nothing. So can one `revoke`.
    Workers log it, and go on.

Mailboxes:
    Commands, replies, events, broadcast tasks and the results of `rpc` go to mailboxes. A mailbox
    is not synced, and ends with the process that has declared it. A dead or frozen reader stops
    nobody. It keeps only the newest 10,000 events or commands. Unread results go after
    `result_expires`.

    Your own queue is a mailbox if it is `exclusive`. It also is if it has `auto_delete`, and a name
    such as `UUID` or `PREFIX.UUID`. Send no task to such a queue: the sender would declare it.

    If an exchange has no queue at all, as for a broadcast without workers, the task is dropped, and
    the sender logs a warning.

Space:
    A queue takes less than 4 MiB, plus its tasks. docs/FORMAT.md describes the files.
"""

from __future__ import annotations

from celery import signals
from kombu.transport import TRANSPORT_ALIASES

from . import _worker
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
signals.worker_process_init.connect(_worker.on_child_start)
signals.beat_embedded_init.connect(_worker.on_child_start)
signals.worker_shutdown.connect(_worker.on_shutdown)
