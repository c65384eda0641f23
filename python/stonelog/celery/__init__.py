"""A broker for Celery that needs no server. The manual is docs/library/TASKS.md.

Set the broker to a directory: `stonelog:///var/lib/shop/tasks`. kombu then imports this module,
through `_stonelog_kombu`. If it says "No such transport", import this module yourself.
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
signals.worker_shutdown.connect(_worker.on_shutdown)
