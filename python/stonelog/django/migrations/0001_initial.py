from django.db import migrations, models


class Migration(migrations.Migration):  # type: ignore[misc]
    initial = True

    operations = [
        migrations.CreateModel(
            name="Result",
            fields=[
                ("id", models.CharField(max_length=64, primary_key=True, serialize=False)),
                ("backend", models.CharField(max_length=255)),
                ("queue_name", models.CharField(max_length=255, verbose_name="queue")),
                ("task", models.TextField()),
                (
                    "status",
                    models.CharField(
                        choices=[
                            ("SUCCESSFUL", "Successful"),
                            ("FAILED", "Failed"),
                            ("READY", "To be retried"),
                        ],
                        max_length=10,
                    ),
                ),
                ("finished_at", models.DateTimeField(db_index=True)),
                ("call", models.TextField()),
                ("history", models.TextField()),
            ],
            options={
                "verbose_name": "task",
                "permissions": (("retry_result", "Can retry failed tasks"),),
                "default_permissions": ("view",),
            },
        ),
    ]
