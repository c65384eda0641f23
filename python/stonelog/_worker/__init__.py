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
    """Runs a worker, which calls `function(job)` in child processes for each job of the queues.

    The queues must be shared. When the function returns, the worker acknowledges the job, unless
    the function has already finished it, for example with `job.set_aside`. When the function raises
    an exception, the attempt fails. If a job exceeds the queue's `time_limit`, the worker kills its
    child process, along with the processes that the job has started.

    After SIGTERM or Ctrl-C, `work` returns when the running jobs have ended. A second signal kills
    those jobs, and raises `SystemExit`. Call `work` in the main thread, below
    `if __name__ == "__main__":`.

    In the repository, docs/library/PYTHON.md shows how to deploy the worker, and
    docs/library/QUEUE-GUARANTEES.md lists its promises with their exceptions.

    Args:
        queues: One queue, or several. The worker takes jobs from several queues in turn.
        function: The job handler, which can be `async`. It must be picklable, unless the start
            method of `multiprocessing` is "fork".
        processes: How many child processes run jobs, one job each at a time. The worker replaces a
            child that dies.
        max_jobs_per_process: Replaces each child after this many jobs, which frees leaked memory.
        until_idle: Makes `work` return when no job is due. Delayed jobs stay in the queue.

    Logging and error reports:
        A forked child does not run its parent's `atexit` handlers. So that its reports still
        arrive, the child restarts each `QueueListener`, and spends up to 15 seconds on flushing
        `logging`, Sentry and OpenTelemetry before it exits. Sentry 3 sees a failed job only if you
        configure `LoggingIntegration(event_level=logging.ERROR)`.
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
