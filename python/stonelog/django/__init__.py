"""A back end for the tasks of Django 6. Add it to the settings, and run `manage.py migrate`:

    INSTALLED_APPS += ["stonelog.django"]
    TASKS = {
        "default": {
            "BACKEND": "stonelog.django.StonelogBackend",
            "OPTIONS": {"DIRECTORY": "/var/lib/shop/tasks"},
        }
    }

`manage.py stonelog_worker` then runs the tasks.
"""

import django

if django.VERSION < (6,):
    raise ImportError(f"stonelog.django needs Django 6 or later, but this is {django.__version__}")

from ._backend import StonelogBackend

__all__ = ["StonelogBackend"]
