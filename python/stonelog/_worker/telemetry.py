"""Keeps the reports of a child flowing: those of `logging`, Sentry and OpenTelemetry.

A forked child lacks the threads that send them, and ends without `atexit`.
Invariant: no exit handler of the parent runs here. One could delete the parent's temporary files.
"""

from __future__ import annotations

import logging
import queue
import sys
import threading
from collections.abc import Callable, Iterable
from functools import partial
from logging.handlers import BufferingHandler, QueueHandler, QueueListener
from typing import Any

logger = logging.getLogger("stonelog")

# The modules of OpenTelemetry, and how each gives its provider. That of logs was renamed.
_PROVIDERS = {
    "opentelemetry.trace": "get_tracer_provider",
    "opentelemetry.logs": "get_logger_provider",
    "opentelemetry._logs": "get_logger_provider",
    "opentelemetry.metrics": "get_meter_provider",
}


def _listeners_of(threads: Iterable[threading.Thread]) -> list[QueueListener]:
    """Leaves out those with a queue of `multiprocessing`, which go on serving a child."""
    # Nothing but its thread knows a listener.
    targets = (getattr(thread, "_target", None) for thread in threads)
    owners = (getattr(target, "__self__", None) for target in targets)
    listeners = (owner for owner in owners if isinstance(owner, QueueListener))
    return [each for each in listeners if isinstance(each.queue, (queue.Queue, queue.SimpleQueue))]


def resume_after_fork() -> None:
    """Drops what the parent has not sent yet, because the parent still sends it.

    A fork server is such a parent too, because it imports the program.
    """
    # Only this set has the threads that the fork has ended. One that returns forgets its target.
    threads = list(getattr(threading, "_dangling", ()))
    listeners = _listeners_of(thread for thread in threads if not thread.is_alive())
    for handler in _handlers(listeners):
        if isinstance(handler, BufferingHandler):
            handler.buffer.clear()
    # All queues first, because listeners can share one.
    renewals = [partial(_renew_queue, each, listeners) for each in listeners]
    restarts = [partial(_restart, each) for each in listeners]
    _try_each([*renewals, *restarts, _renew_sentry])


def flush() -> None:
    """In the order in which a record can travel."""
    listeners = _listeners_of(threading.enumerate())
    drains = [partial(_drain, each) for each in listeners]
    flushes = [handler.flush for handler in _handlers(listeners)]
    providers = [partial(_flush_provider, *each) for each in _PROVIDERS.items()]
    _try_each([*drains, *flushes, _flush_sentry, *providers])


def _try_each(steps: Iterable[Callable[[], None]]) -> None:
    for step in steps:
        try:
            step()
        except Exception as error:
            logger.warning("some reports of this child may be lost: %r", error)


def _handlers(listeners: list[QueueListener]) -> list[logging.Handler]:
    loggers = [logging.root, *list(logging.root.manager.loggerDict.values())]
    owners: list[Any] = [*loggers, *listeners]
    return list({handler for owner in owners for handler in getattr(owner, "handlers", ())})


def _renew_queue(listener: QueueListener, listeners: list[QueueListener]) -> None:
    """The old one may be locked, and would wake the parent's thread instead of the new one."""
    old = listener.queue
    if isinstance(old, queue.Queue):
        queue.Queue.__init__(old, old.maxsize)
        return
    new: queue.SimpleQueue[Any] = queue.SimpleQueue()
    for user in [*listeners, *_handlers(listeners)]:
        if isinstance(user, (QueueListener, QueueHandler)) and user.queue is old:
            user.queue = new


def _restart(listener: QueueListener) -> None:
    listener._thread = None
    listener.start()


def _drain(listener: QueueListener) -> None:
    if isinstance(listener.queue, queue.Queue):
        listener.queue.join()
    else:
        listener.stop()
        # The program's own exit handler may stop it again.
        listener.start()


def _renew_sentry() -> None:
    """The old transport has such a queue too, and its connections are the parent's."""
    get_client = getattr(sys.modules.get("sentry_sdk"), "get_client", None)
    if get_client is not None and get_client().transport is not None:
        client = get_client()
        client.transport = sys.modules["sentry_sdk.transport"].make_transport(client.options)


def _flush_sentry() -> None:
    if sentry := sys.modules.get("sentry_sdk"):
        sentry.flush()


def _flush_provider(module: str, getter: str) -> None:
    if module in sys.modules:
        provider = getattr(sys.modules[module], getter)()
        # Only those of the SDK have it.
        if hasattr(provider, "force_flush"):
            provider.force_flush()
