"""The ready worker: a parent that supervises, and children that each take one job at a time.

1. `supervisor` starts the children. It alone hears `signals`. `process` is its view of one child.
2. A `child` takes a job from its `source`, and passes it to the handler of the `plan`.
3. If the queue has a time limit, the child reports when each job begins and ends.
4. The parent takes a late job over, kills the child, and only then lets the job fail.

Invariant: no job waits in a buffer, so the queue's rules for crashes apply as they are.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from .._jobs import Job
from .._queue import Queue
from .handler import FunctionHandler
from .plan import Plan


def work(
    queues: Queue | Iterable[Queue],
    function: Callable[[Job], object],
    *,
    processes: int = 1,
    max_jobs_per_process: int | None = None,
    until_idle: bool = False,
) -> None:
    """Calls `function(job)` for each job of shared queues, in child processes.

    A return acknowledges the job, unless the function has ended it. An exception lets it fail. A
    job that exceeds the queue's `time_limit` is killed, with the processes that it has started.

    After SIGTERM or Ctrl-C, it returns when the running jobs have ended. A second signal kills
    them, and raises `SystemExit`. Call it in the main thread, below `if __name__ == "__main__":`.

    Args:
        queues: One queue, or several, which take turns.
        function: It can be `async`. Unless `multiprocessing` forks, it must be picklable.
        processes: How many jobs run at a time. A child that dies is replaced.
        max_jobs_per_process: Replaces a child after that many jobs, which frees leaked memory.
        until_idle: Returns when no job is due. Delayed jobs stay in the queue.

    Reports:
        A forked child runs none of its parent's `atexit` handlers. But it restarts each
        `QueueListener`, and flushes `logging`, Sentry and OpenTelemetry before it ends, for up to
        15 s. Sentry 3 needs `LoggingIntegration(event_level=logging.ERROR)` to see a failed job.

    Limits:
        - A child that is killed loses the reports that it has not sent yet.
        - SIGSTOP or a debugger freezes a process without a handover. If it is the owner, calls
          fail.
        - A suspended parent kills no job. Another worker gets a late job 30 s after its limit.
        - Ctrl-Z hands over no `Appender`, so open those in the function.
        - While the owner is frozen, a late job runs for up to twice its limit plus about 30 s. Its
          kill then counts as a crash.
        - A job that ends while the owner is frozen can run again.
        - A new `time_limit` applies to the jobs that start at least a second later.
    """
    is_one = isinstance(queues, (Queue, str)) or not isinstance(queues, Iterable)
    plan = Plan(
        queues=(queues,) if is_one else tuple(queues),  # type: ignore[arg-type]
        handler=FunctionHandler(function),
        processes=processes,
        max_jobs_per_process=max_jobs_per_process,
        until_idle=until_idle,
    )
    # Only now, because it needs Unix, and other programs should not pay for `multiprocessing`.
    from .supervisor import supervise

    supervise(plan)
