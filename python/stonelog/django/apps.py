"""Names the app. Its default label would be `django`."""

from django.apps import AppConfig


class StonelogConfig(AppConfig):  # type: ignore[misc]
    name = "stonelog.django"
    label = "stonelog"
