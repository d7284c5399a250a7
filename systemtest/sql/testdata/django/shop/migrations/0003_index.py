from django.contrib.postgres.operations import AddIndexConcurrently
from django.db import migrations, models


class Migration(migrations.Migration):
    """Sends a statement that cannot run in a transaction."""

    atomic = False
    dependencies = [("shop", "0002_alter")]
    operations = [AddIndexConcurrently("Book", models.Index(fields=["title"], name="shop_book_title"))]
