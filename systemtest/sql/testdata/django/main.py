"""Migrates and uses a database as a Django project does. DATABASE_URL names it. The last line printed is "ok"."""

import os
from urllib.parse import urlsplit

import django
from django.conf import settings
from django.core.management import call_command
from django.db import IntegrityError, connection, transaction
from django.db.models import Count, F, Sum

url = urlsplit(os.environ["DATABASE_URL"])
settings.configure(
    DATABASES={
        "default": {
            "ENGINE": "django.db.backends.postgresql",
            "HOST": url.hostname,
            "PORT": url.port,
            "NAME": url.path[1:],
            "USER": url.username,
            "PASSWORD": url.password,
            "TIME_ZONE": "Asia/Tokyo",  # differs from the server's, so Django sets it once for its connection
        }
    },
    INSTALLED_APPS=["django.contrib.contenttypes", "django.contrib.auth", "django.contrib.sessions", "shop"],
    DEFAULT_AUTO_FIELD="django.db.models.BigAutoField",
    SECRET_KEY="test",
    USE_TZ=True,
)
django.setup()
call_command("migrate", verbosity=0)

from django.contrib.auth.models import Permission, User  # models can be imported only after the set-up
from shop.models import Author, Book

user = User.objects.create(username="ada")
user.user_permissions.add(Permission.objects.get(codename="add_book"))
assert User.objects.get(pk=user.pk).has_perm("shop.add_book")

author = Author.objects.get(name="Anonymous")
Book.objects.bulk_create(Book(author=author, title=f"book {n}", copies=n, details={"n": n}) for n in range(250))
assert Book.objects.get(details__n=7).title == "book 7"

# Outside a transaction iterator() uses a cursor WITH HOLD. Other statements run between its fetches.
seen = 0
for book in Book.objects.order_by("id").iterator(chunk_size=40):
    if seen % 50 == 0:
        Book.objects.filter(pk=book.pk).update(copies=F("copies") + 1)
    seen += 1
assert seen == 250

with transaction.atomic():
    try:
        with transaction.atomic():  # SAVEPOINT is the transaction's first statement
            Author.objects.create(name="Undone")
            Author.objects.create(name="Anonymous")
        raise AssertionError("a duplicate name was accepted")
    except IntegrityError:
        pass
    with transaction.atomic():
        Author.objects.create(name="Kept")
    assert Author.objects.select_for_update().get(pk=author.pk) == author
    assert sum(1 for _ in Book.objects.iterator(chunk_size=100)) == 250

# Django's foreign keys are deferred, so COMMIT itself fails.
try:
    with transaction.atomic():
        orphan = Book.objects.create(author_id=-1, title="orphan")
    raise AssertionError("a book without an author was committed")
except IntegrityError:
    assert not Book.objects.filter(pk=orphan.pk).exists()

totals = Author.objects.annotate(books=Count("book"), copies=Sum("book__copies")).order_by("name")
assert [(a.name, a.books, a.copies) for a in totals] == [("Anonymous", 250, sum(range(250)) + 5), ("Kept", 0, None)]
assert author.delete()[0] == 251

with connection.cursor() as cursor:
    cursor.execute("show timezone")
    assert cursor.fetchone() == ("Asia/Tokyo",)

call_command("migrate", "shop", "zero", verbosity=0)
assert "shop_book" not in connection.introspection.table_names()
print("ok")
