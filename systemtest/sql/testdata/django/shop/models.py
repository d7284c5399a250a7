from django.db import models


class Author(models.Model):
    name = models.CharField(max_length=100, unique=True)


class Book(models.Model):
    author = models.ForeignKey(Author, on_delete=models.CASCADE)
    title = models.TextField()
    copies = models.IntegerField(default=0)
    details = models.JSONField(default=dict)

    class Meta:
        indexes = [models.Index(fields=["title"], name="shop_book_title")]
