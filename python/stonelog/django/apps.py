"""Names the app, adds to `check --deploy`, and follows `migrate`. Its label would be `django`."""

from typing import Any

from django.apps import AppConfig
from django.core import checks
from django.db import connections
from django.db.models.signals import post_migrate, pre_migrate

from . import _migrating, _outbox
from ._backend import check_deployment


def _before_migrating(**_: Any) -> None:
    _migrating.begin()


def _after_migrating(using: str, **_: Any) -> None:
    _migrating.end()
    # Otherwise, the first of a project's tests that enqueues would count more queries.
    _outbox.is_migrated(connections[using])


class StonelogConfig(AppConfig):  # type: ignore[misc]
    name = "stonelog.django"
    label = "stonelog"

    def ready(self) -> None:
        checks.register(check_deployment, deploy=True)
        pre_migrate.connect(_before_migrating, sender=self)
        post_migrate.connect(_after_migrating, sender=self)
