"""The names of `django.tasks`. Django 5.2 gets them from the backport `django_tasks`.

Invariant: with Django 6, all names are Django's own. The backport's `@task` then still works, as
in Wagtail, because it asks the back end for the class of its tasks.
"""

import django

if django.VERSION >= (6,):
    from django.tasks import TaskResultStatus as Status
    from django.tasks import signals, task_backends
    from django.tasks.backends.base import BaseTaskBackend
    from django.tasks.base import Task, TaskContext, TaskError, TaskResult
    from django.tasks.exceptions import InvalidTask, InvalidTaskBackend, TaskResultDoesNotExist
    from django.utils.json import normalize_json
else:
    try:
        from django_tasks import TaskResultStatus as Status
        from django_tasks import signals, task_backends
        from django_tasks.backends.base import BaseTaskBackend
        from django_tasks.base import Task, TaskContext, TaskError, TaskResult
        from django_tasks.exceptions import InvalidTaskBackendError as InvalidTaskBackend
        from django_tasks.exceptions import InvalidTaskError as InvalidTask
        from django_tasks.exceptions import TaskResultDoesNotExist
        from django_tasks.utils import normalize_json
    except ImportError as error:
        raise ImportError(
            "stonelog.django needs Django 6, or Django 5.2 with the package django-tasks 0.12. "
            f"This is Django {django.__version__}"
        ) from error

__all__ = [
    "BaseTaskBackend",
    "InvalidTask",
    "InvalidTaskBackend",
    "Status",
    "Task",
    "TaskContext",
    "TaskError",
    "TaskResult",
    "TaskResultDoesNotExist",
    "normalize_json",
    "signals",
    "task_backends",
]
