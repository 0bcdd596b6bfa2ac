from typing import Any

from django.db import models


class Stock(models.Model):
    price = models.IntegerField(default=1)
    sold = models.IntegerField(default=0)
    returned = models.IntegerField(db_default=0)


class Discounted(Stock):
    class Meta:
        proxy = True


class Loaded(Discounted):
    class Meta:
        proxy = True

    @classmethod
    def from_db(cls, db: str | None, field_names: Any, values: Any, **_: Any) -> Any:
        """Like the example in Django's manual, this does not call super()."""
        instance = cls(*values)
        instance._state.adding, instance._state.db = False, db
        return instance


class Stamping(models.Model):
    stamps = models.IntegerField(default=0)

    class Meta:
        abstract = True

    def save(self, **options: Any) -> None:
        self.stamps += 1
        super().save(**options)


class Book(Stock, Stamping):
    """The save() of Stamping comes after that of Stock."""


class Seat(models.Model):
    stock = models.ForeignKey(Stock, models.CASCADE, null=True, db_constraint=False)
    row = models.IntegerField(default=0)

    def save(self, **options: Any) -> None:
        self.row += 1
        super().save(**options)


class Shelf(models.Model):
    sold = models.IntegerField(default=0)

    def save(self, **options: Any) -> None:
        """Chooses the fields itself, as do models that track their changes."""
        super().save(**options | {"update_fields": None if self._state.adding else ["sold"]})
