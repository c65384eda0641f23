"""The example's settings, with the data in the current directory. Tests write `tasks.json`."""

import json
from pathlib import Path

from shop import settings as example
from shop.settings import *  # noqa: F403

INSTALLED_APPS = [*example.INSTALLED_APPS, "django_tasks_db"]
DEBUG = False
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.sqlite3",
        "NAME": "db.sqlite3",
        "OPTIONS": {
            "timeout": 0.1,
            "transaction_mode": "IMMEDIATE",
            "init_command": "pragma synchronous=extra",
        },
    },
    "second": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"},
}
if Path("timeout").exists():
    DATABASES["default"]["OPTIONS"]["timeout"] = float(Path("timeout").read_text())
if Path("tasks.json").exists():
    TASKS = json.loads(Path("tasks.json").read_text())
