"""A back end for the tasks of Django. Add it to the settings, and run `manage.py migrate`:

    INSTALLED_APPS += ["stonelog.django"]
    TASKS = {
        "default": {
            "BACKEND": "stonelog.django.StonelogBackend",
            "OPTIONS": {"DIRECTORY": "/var/lib/shop/tasks", "OUTBOX": "default"},
        }
    }

`manage.py stonelog_worker` then runs the tasks. The manual is docs/library/TASKS.md.

Transactions, with `OUTBOX` or `ON_COMMIT`:
    Until the commit, a task is READY in its process, and unknown to others. After a rollback, it
    does not exist. At the commit, tasks come before your `on_commit` hooks.

The outbox:
    A task in it is READY, but the admin shows it only when it is in its queue. It can be pushed
    after younger tasks. If its sender dies after the commit, no `task_enqueued` may come.

    Each child of a worker looks at the table every 2 s between its tasks, for all queues. With
    `--until-idle`, it pushes the young rows too before it ends. Before you remove the option, let
    a worker empty the table `stonelog_outbox`.

    A task can be pushed twice, as when its sender dies before it deletes the row. Its key, and then
    its result, usually prevent a second run. With `RESULTS` off, only the key does.

    A wrong `DIRECTORY` or a missing right fails no request. The logger `stonelog` gets a warning.

Queues:
    A queue holds up to two million tasks that are delayed, have failed, have a priority or have
    waited for a commit. With `OUTBOX`, each task counts, and further ones wait in the outbox.

    With `QUEUES=[]`, any name is allowed. A worker then serves `default` and the queues that exist
    when it starts. Restart it for a new name, or pass `--queue`.

    If a queue's folder is deleted or replaced, a waiting worker exits with an error within 10 s, so
    let systemd restart it. `enqueue` opens the new queue, or creates it.

The worker:
    On Linux it forks its children, unless you set the start method `spawn`. `--reload` waits for
    the running tasks.

Killed and unknown tasks:
    They send no `task_finished`. Their error has the class `stonelog.Error`, and the reason in
    place of a traceback. `worker_ids` has process ids, and `unknown` for such an attempt. If the
    whole worker was killed, the next one to start reports it.

A database that takes no result:
    The task stays RUNNING, and the time limit does not count that wait. After SIGTERM, it goes back
    5 s later, and runs again. If the database refuses only this result, as a large one, the task is
    FAILED without a retry, although it has run.

A duration as `DURABILITY`:
    `get_result` does not find a task that a power cut has lost. No other task gets its id, and a
    stored success still prevents a second run. After a failed sync, each sender's next `enqueue`
    raises `stonelog.DiskError`, also inside a task, and stores nothing. Workers log it, and go on.
    With `OUTBOX`, that `enqueue` logs the error, and uses the outbox.

Tests:
    Run the tasks of `setUpTestData` there. To share queues with another process, name a new
    `DIRECTORY` with `override_settings`.
"""

from ._backend import StonelogBackend

__all__ = ["StonelogBackend"]
