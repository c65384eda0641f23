"""A backend for Django's tasks. Add it to the settings, and run `manage.py migrate`:

    INSTALLED_APPS += ["stonelog.django"]
    TASKS = {
        "default": {
            "BACKEND": "stonelog.django.StonelogBackend",
            "OPTIONS": {"DIRECTORY": "/var/lib/shop/tasks"},
        }
    }

`manage.py stonelog_worker` then runs the tasks. The manual is docs/library/TASKS.md.

Transactions:
    Until the commit, a task is READY in the process that enqueued it, and unknown to all other
    processes. After a rollback, the task does not exist. At the commit, the tasks are pushed to
    their queues before your own `on_commit` hooks run.

The outbox:
    A task in the outbox is READY, but the admin shows it only once it is in its queue. It can be
    pushed after newer tasks. If the process that enqueued it dies after the commit, the signal
    `task_enqueued` may never be sent.

    Between its tasks, each child of a worker checks the tables every 2 s, for its own queues. With
    `--until-idle`, the worker also pushes the newest rows before it exits, without waiting for
    their senders. Before you turn the outbox off, let a worker empty the table `stonelog_outbox`.

    If `AUTOCOMMIT` is off in the main database, which is `OUTBOX` or else `default`, each task
    needs a commit there. That setting of another database does not count as an open transaction.

    A task can be pushed twice, for example if its sender dies before it deletes the row. The task's
    deduplication key prevents a second run while the task is in the queue, and its stored result
    usually does so afterwards. With `RESULTS` off, only the key does.

    A wrong `DIRECTORY` or a missing permission does not fail a request. The task stays in the
    outbox, and the `stonelog` logger gets a warning.

Queues:
    A queue holds up to two million tasks that are delayed, have failed, have a priority or have
    waited for a commit. With an alias as `OUTBOX`, every task counts towards this limit, and
    further tasks wait in the outbox.

    With `QUEUES=[]`, any queue name is allowed. A worker then serves `default` and the queues that
    it finds when it starts, so restart it when you use a new name, or pass `--queue`.

    If a queue's folder is deleted or replaced, a waiting worker exits with an error within 10 s, so
    have systemd restart it. `enqueue` opens the new queue, or creates it.

The worker:
    On Linux the worker forks its children, unless you set the start method of `multiprocessing` to
    `spawn`. With `--reload`, it lets the running tasks finish before it restarts.

Killed and unknown tasks:
    These tasks send no `task_finished`. Their error has the class `stonelog.Error`, and holds the
    reason in place of a traceback. `worker_ids` lists process ids, but has `unknown` for such an
    attempt. If the whole worker was killed, the next worker to start reports its tasks.

If the database cannot store a result:
    The task stays RUNNING while the worker waits for the database, and the wait does not count
    towards the time limit. After SIGTERM, the worker waits 5 s more and then returns the task to
    the queue, so it runs again. If the database refuses only this one result, for example as too
    large, the task is FAILED without a retry, although it has run.

A sync interval as `DURABILITY`:
    `get_result` does not find a task that a power cut has lost. No other task gets the lost task's
    id, and a stored success still prevents a second run. After a failed sync, the next `enqueue` in
    each process, even inside a task, raises `stonelog.DiskError` and stores nothing. With an alias
    as `OUTBOX`, it logs the error and uses the outbox instead. Workers log the failure and go on.

Tests:
    Each test starts with empty queues, so run the tasks that `setUpTestData` enqueues in that same
    method. To share queues with another process, name a new `DIRECTORY` with `override_settings`.
"""

from ._backend import StonelogBackend

__all__ = ["StonelogBackend"]
