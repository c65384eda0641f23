from django.db import migrations, models


class Migration(migrations.Migration):  # type: ignore[misc]
    dependencies = [("stonelog", "0002_permission_to_remove")]

    operations = [
        migrations.CreateModel(
            name="OutboxEntry",
            fields=[
                ("id", models.BigAutoField(primary_key=True, serialize=False)),
                ("task_id", models.CharField(max_length=64, unique=True)),
                ("backend", models.CharField(max_length=255)),
                ("queue_name", models.CharField(max_length=255)),
                ("stored_at", models.FloatField()),
                ("call", models.TextField()),
            ],
            options={"db_table": "stonelog_outbox", "default_permissions": ()},
        ),
    ]
