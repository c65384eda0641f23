"""A back end for the tasks of Django. Add it to the settings, and run `manage.py migrate`:

    INSTALLED_APPS += ["stonelog.django"]
    TASKS = {
        "default": {
            "BACKEND": "stonelog.django.StonelogBackend",
            "OPTIONS": {"DIRECTORY": "/var/lib/shop/tasks", "ON_COMMIT": True},
        }
    }

`manage.py stonelog_worker` then runs the tasks.
"""

from ._backend import StonelogBackend

__all__ = ["StonelogBackend"]
