"""The table of results, and the outbox. Programs read both through `get_result`.

Invariant: their JSON is ASCII text. Some databases refuse a JSON column with NUL or NaN in it.
"""

from django.db import models

_STATUSES = [("SUCCESSFUL", "Successful"), ("FAILED", "Failed"), ("READY", "To be retried")]


class Result(models.Model):  # type: ignore[misc]
    id = models.CharField(primary_key=True, max_length=64)
    backend = models.CharField(max_length=255)
    queue_name = models.CharField("queue", max_length=255)
    task = models.TextField()
    status = models.CharField(max_length=10, choices=_STATUSES)
    finished_at = models.DateTimeField(db_index=True)
    call = models.TextField()
    history = models.TextField()

    class Meta:
        verbose_name = "task"
        default_permissions = ("view",)
        permissions = (
            ("retry_result", "Can retry failed tasks"),
            ("remove_result", "Can cancel waiting tasks, and discard failed ones"),
        )

    def __str__(self) -> str:
        return str(self.task)


class OutboxEntry(models.Model):  # type: ignore[misc]
    id = models.BigAutoField(primary_key=True)
    task_id = models.CharField(max_length=64, unique=True)
    backend = models.CharField(max_length=255)
    queue_name = models.CharField(max_length=255)
    stored_at = models.FloatField()
    call = models.TextField()
    is_left = models.BooleanField(db_default=False)
    claimed_at = models.FloatField(null=True)
    claimed_by = models.CharField(max_length=32, null=True)

    class Meta:
        db_table = "stonelog_outbox"
        default_permissions = ()

    def __str__(self) -> str:
        return str(self.task_id)
