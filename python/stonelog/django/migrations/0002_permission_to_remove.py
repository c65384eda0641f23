from django.db import migrations


class Migration(migrations.Migration):  # type: ignore[misc]
    dependencies = [("stonelog", "0001_initial")]

    operations = [
        migrations.AlterModelOptions(
            name="result",
            options={
                "verbose_name": "task",
                "permissions": (
                    ("retry_result", "Can retry failed tasks"),
                    ("remove_result", "Can cancel waiting tasks, and discard failed ones"),
                ),
                "default_permissions": ("view",),
            },
        ),
    ]
