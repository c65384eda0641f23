from django.db import migrations, models


class Migration(migrations.Migration):  # type: ignore[misc]
    dependencies = [("stonelog", "0003_outbox")]

    # The INSERT of the previous release names none of these columns, and must still work.
    operations = [
        migrations.AddField("outboxentry", "is_left", models.BooleanField(db_default=False)),
        migrations.AddField("outboxentry", "claimed_at", models.FloatField(null=True)),
        migrations.AddField(
            "outboxentry", "claimed_by", models.CharField(max_length=32, null=True)
        ),
    ]
