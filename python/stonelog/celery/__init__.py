"""A broker for Celery that needs no server. The manual is docs/library/TASKS.md.

Import this module, and set the broker to a directory: `stonelog:///var/lib/shop/tasks`.
"""

from __future__ import annotations

from celery import signals
from kombu.transport import TRANSPORT_ALIASES

from ._errors import enter_worker as _enter_worker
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
signals.worker_init.connect(_enter_worker)
