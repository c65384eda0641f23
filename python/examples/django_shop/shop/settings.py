"""Settings for a trial on your own machine. Stonelog needs `TASKS` and the first app."""

from pathlib import Path

BASE_DIR = Path(__file__).resolve().parents[1]
# Outside the code, which a deployment replaces. A real one would use /var/lib/shop.
DATA_DIR = BASE_DIR.parent

TASKS = {
    "default": {
        "BACKEND": "stonelog.django.StonelogBackend",
        "QUEUES": ["default", "mails"],
        "OPTIONS": {"DIRECTORY": DATA_DIR / "shop-tasks"},
    }
}
INSTALLED_APPS = [
    "stonelog.django",
    "django.contrib.admin",
    "django.contrib.auth",
    "django.contrib.contenttypes",
    "django.contrib.messages",
    "django.contrib.sessions",
    "django.contrib.staticfiles",
]

DEBUG = True
SECRET_KEY = "only for this example"
ROOT_URLCONF = "shop.urls"
STATIC_URL = "static/"
TIME_ZONE = "UTC"
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.sqlite3",
        "NAME": DATA_DIR / "shop.sqlite3",
        "OPTIONS": {
            # A power cut must not undo a commit whose task is in its queue.
            "init_command": "PRAGMA journal_mode=WAL; PRAGMA synchronous=FULL",
            # The outbox writes in a transaction that may have only read so far.
            "transaction_mode": "IMMEDIATE",
            # A request may have to wait while several workers store their results.
            "timeout": 60,
        },
    }
}
MIDDLEWARE = [
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
    "django.contrib.messages.middleware.MessageMiddleware",
]
TEMPLATES = [
    {
        "BACKEND": "django.template.backends.django.DjangoTemplates",
        "APP_DIRS": True,
        "OPTIONS": {
            "context_processors": [
                "django.template.context_processors.request",
                "django.contrib.auth.context_processors.auth",
                "django.contrib.messages.context_processors.messages",
            ]
        },
    }
]
