from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [("shop", "0001_initial")]
    operations = [
        migrations.AlterField("Author", "name", models.CharField(max_length=100, unique=True)),
        migrations.RenameField("Book", "name", "title"),
        migrations.AddField("Book", "copies", models.IntegerField(default=0)),
        migrations.AddField("Book", "details", models.JSONField(default=dict)),
    ]
