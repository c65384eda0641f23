"""A project that sets up its settings here. It runs on Django 6, and on 5.2 with the backport."""

import json
import os
import sys
from pathlib import Path

import django
from django.conf import settings
from django.core.management import execute_from_command_line

MAILS = "django.core.mail.backends.filebased.EmailBackend"
SQLITE = {"ENGINE": "django.db.backends.sqlite3", "NAME": "db.sqlite3"}
SQLITE["OPTIONS"] = {"init_command": "pragma synchronous=off", "transaction_mode": "IMMEDIATE"}
CONTRIB = ["admin", "auth", "contenttypes", "messages", "sessions"]


def configure():
    options = {"DIRECTORY": os.path.abspath("queues")}
    options.update(json.loads(os.environ.get("OPTIONS", "{}")))
    databases = {"default": json.loads(os.environ.get("DATABASE", "null")) or SQLITE}
    databases.update(json.loads(os.environ.get("MORE_DATABASES", "{}")))
    processors = ["django.contrib.auth.context_processors.auth"]
    processors.append("django.contrib.messages.context_processors.messages")
    processors.append("django.template.context_processors.request")
    templates = {"BACKEND": "django.template.backends.django.DjangoTemplates", "APP_DIRS": True}
    settings.configure(
        BASE_DIR=Path(__file__).parent.absolute(),
        INSTALLED_APPS=[
            *[f"django.contrib.{name}" for name in CONTRIB],
            *["django_tasks"] * (django.VERSION < (6,)),
            *["stonelog.django", "store"],
        ],
        TASKS={"default": {"BACKEND": "stonelog.django.StonelogBackend", "OPTIONS": options}},
        DATABASES=databases,
        MIDDLEWARE=[
            "django.contrib.sessions.middleware.SessionMiddleware",
            "django.contrib.auth.middleware.AuthenticationMiddleware",
            "django.contrib.messages.middleware.MessageMiddleware",
        ],
        TEMPLATES=[{**templates, "OPTIONS": {"context_processors": processors}}],
        ROOT_URLCONF="store.urls",
        SECRET_KEY="only for tests",
        STATIC_URL="static/",
        LOGGING={"version": 1, "disable_existing_loggers": False},
        ADMINS=["ada@example.org" if django.VERSION >= (6,) else ("Ada", "ada@example.org")],
        EMAIL_BACKEND=MAILS,
        EMAIL_FILE_PATH="mails",
    )


if __name__ == "__main__":
    configure()
    execute_from_command_line(sys.argv)
