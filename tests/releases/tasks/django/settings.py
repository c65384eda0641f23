"""A project with Django. `make-tasks` stores it beside its data, and tests run that copy."""

from pathlib import Path

SECRET_KEY = "only for tests"
INSTALLED_APPS = ["django.contrib.auth", "django.contrib.contenttypes", "stonelog.django"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db.sqlite3"}}
DATABASES["default"]["OPTIONS"] = {"transaction_mode": "IMMEDIATE"}
TASKS = {
    "default": {
        "BACKEND": "stonelog.django.StonelogBackend",
        "QUEUES": ["default", "Eu Mails"],
        "OPTIONS": {
            "DIRECTORY": Path("queues").absolute(),
            "RETRIES": 1,
            "TIME_LIMIT": 3600,
            "RESULTS": True,
            # Otherwise, a worker would remove the golden results after two weeks.
            "EXPIRE_AFTER": None,
        },
    },
    "committing": {
        "BACKEND": "stonelog.django.StonelogBackend",
        "OPTIONS": {
            "DIRECTORY": Path("committed").absolute(),
            "ON_COMMIT": True,
            "DURABILITY": 3600,
            "EXPIRE_AFTER": None,
        },
    },
    "outbox": {
        "BACKEND": "stonelog.django.StonelogBackend",
        "OPTIONS": {"DIRECTORY": Path("outbox").absolute(), "OUTBOX": "default", "EXPIRE_AFTER": None},
    },
}
