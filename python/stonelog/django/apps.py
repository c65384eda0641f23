"""Names the app, and adds to `check --deploy`. Its default label would be `django`."""

from django.apps import AppConfig
from django.core import checks

from ._backend import check_deployment


class StonelogConfig(AppConfig):  # type: ignore[misc]
    name = "stonelog.django"
    label = "stonelog"

    def ready(self) -> None:
        checks.register(check_deployment, deploy=True)
