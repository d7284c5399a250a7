from django.db import migrations, models


def add_author(apps, schema_editor):
    apps.get_model("shop", "Author").objects.create(name="Anonymous")


class Migration(migrations.Migration):
    """Mixes DDL and INSERT in one transaction."""

    operations = [
        migrations.CreateModel(
            "Author",
            [("id", models.BigAutoField(primary_key=True)), ("name", models.CharField(max_length=20, unique=True))],
        ),
        migrations.RunPython(add_author, migrations.RunPython.noop),
        migrations.CreateModel(
            "Book",
            [
                ("id", models.BigAutoField(primary_key=True)),
                ("author", models.ForeignKey("Author", on_delete=models.CASCADE)),
                ("name", models.TextField()),
            ],
        ),
    ]
