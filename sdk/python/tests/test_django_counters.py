"""No way of saving a model erases what was sold after the instance had been read."""

import asyncio
import copy
import pickle
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import django
import pytest
from django.core import serializers
from django.db import IntegrityError, connections, transaction
from django.db.models import F, Value
from django.db.models.signals import post_save, pre_save
from django.forms import modelform_factory
from django.test import override_settings

from assent_tx import UsageError

READ, SOLD = 3, 5  # the counter when the instance is read, and after a concurrent sale


class Router:
    def __init__(self, alias: str):
        self.db_for_read = self.db_for_write = lambda *_, **__: alias


@contextmanager
def tables(app: Any, alias: str) -> Iterator[None]:
    created = app.Stock, app.Book, app.Seat, app.Shelf
    with connections[alias].schema_editor() as editor:
        for model in created:
            editor.create_model(model)
    try:
        yield
    finally:
        with connections[alias].schema_editor() as editor:
            for model in reversed(created):
                editor.delete_model(model)


@pytest.fixture
def app(django_database: None, request: Any) -> Iterator[Any]:
    from stockroom import models

    from assent_tx.django import protect_counters

    alias = getattr(request, "param", "default")
    if alias == "maria":
        request.getfixturevalue("django_maria")
    protect_counters(models.Stock, "sold", "returned")  # each test repeats the calls
    protect_counters(models.Seat, "stock")
    protect_counters(models.Shelf, "sold")
    with tables(models, alias), override_settings(DATABASE_ROUTERS=[Router(alias)]):
        yield models


@pytest.fixture
def stale(app: Any) -> Any:
    app.Stock.objects.create(pk=1, sold=READ)
    return sell(app, app.Stock.objects.get())


def sell(app: Any, instance: Any = None) -> Any:
    app.Stock.objects.update(sold=SOLD)
    return instance


def stored(app: Any, using: str | None = None) -> list[tuple[int, int]]:
    return list(app.Stock.objects.using(using).order_by("pk").values_list("price", "sold"))


@contextmanager
def receiving(signal: Any, receiver: Callable[..., None]) -> Iterator[None]:
    signal.connect(receiver)
    try:
        yield
    finally:
        signal.disconnect(receiver)


def after(instance: Any, action: Callable[[Any], object]) -> Any:
    action(instance)
    return instance


SOURCES: dict[str, Callable[[Any], Any]] = {
    "query": lambda app: app.Stock.objects.get(),
    "raw query": lambda app: app.Stock.objects.raw("SELECT * FROM stockroom_stock")[0],
    "proxy": lambda app: app.Discounted.objects.get(),
    "proxy with its own from_db": lambda app: app.Loaded.objects.get(),
    "subclass": lambda app: app.Book.objects.get(),
    "other field deferred": lambda app: app.Stock.objects.defer("returned").get(),
    "counter deferred": lambda app: app.Stock.objects.defer("sold").get(),
    "counter loaded late": lambda app: after(app.Stock.objects.defer("sold").get(), lambda stock: stock.sold),
    "refreshed": lambda app: after(app.Stock(pk=1), lambda stock: stock.refresh_from_db()),
    "pickled": lambda app: pickle.loads(pickle.dumps(app.Stock.objects.get())),
    "copied": lambda app: copy.copy(app.Stock.objects.get()),
    "created": lambda app: app.Stock.objects.all().delete() and app.Stock.objects.create(sold=READ),
    "bulk": lambda app: app.Stock.objects.all().delete() and app.Stock.objects.bulk_create([app.Stock(sold=READ)])[0],
}


@pytest.mark.parametrize("source", SOURCES)
def test_save_keeps_the_counter_and_rejects_a_change(app: Any, source: str) -> None:
    app.Book.objects.create(pk=1, sold=READ)
    stock = sell(app, SOURCES[source](app))
    stock.price = 2
    stock.save()
    assert stored(app) == [(2, SOLD)]
    stock.price, stock.sold = 9, 100
    with pytest.raises(UsageError, match=r"stockroom.Stock.sold .* F\('sold'\)"):
        stock.save()
    assert stored(app) == [(2, SOLD)]


@pytest.mark.parametrize("app", ["default", "maria", "sqlite"], indirect=True)
def test_expression_is_applied_once(app: Any, stale: Any) -> None:
    stale.save()
    one_more = F("sold") + 1
    for sales in 1, 2:
        stale.sold = one_more
        stale.save()
        stale.save()
        assert (stale.sold, stored(app)) == (SOLD + sales, [(1, SOLD + sales)])


@pytest.mark.parametrize("added", [0, 1])
def test_signal_handler_saves_again(app: Any, stale: Any, added: int) -> None:
    def reprice(instance: Any, **_: Any) -> None:
        if instance.price == 1:
            instance.price = 2
            instance.save()

    if added:
        stale.sold = F("sold") + added
    with receiving(post_save, reprice):
        stale.save()
    stale.save()
    assert stored(app) == [(2, SOLD + added)]


def test_expression_survives_a_save_that_has_not_applied_it(app: Any, stale: Any) -> None:
    stale.sold = F("sold") + 1
    stale.save(update_fields=["price"])
    stale.price = None
    with pytest.raises(IntegrityError):
        stale.save()
    stale.price = 2
    stale.save()
    assert stored(app) == [(2, SOLD + 1)]


def test_retry_after_a_rollback_assigns_the_expression_again(app: Any, stale: Any) -> None:
    for fails in True, False:
        with transaction.atomic():
            stale.sold = F("sold") + 1
            stale.save()
            transaction.set_rollback(fails)
    assert stored(app) == [(1, SOLD + 1)]


def test_change_is_rejected_although_it_equals_the_concurrent_one(stale: Any) -> None:
    stale.sold += SOLD - READ
    stale.refresh_from_db(fields=["price"])
    with pytest.raises(UsageError, match="protected"):
        stale.save()


def test_change_by_a_signal_handler_is_rejected(stale: Any) -> None:
    with receiving(pre_save, lambda instance, **_: setattr(instance, "sold", 0)), pytest.raises(UsageError):
        stale.save()


def test_stale_form(app: Any) -> None:
    form = modelform_factory(app.Stock, fields=["price", "sold"])
    app.Stock.objects.create(sold=READ)
    page = sell(app, form(instance=app.Stock.objects.get()).initial | {"price": 2})
    with pytest.raises(UsageError, match=r"F\('sold'\).* form"):
        form(page, instance=app.Stock.objects.get()).save()
    form(page | {"sold": str(SOLD)}, instance=app.Stock.objects.get()).save()
    assert stored(app) == [(2, SOLD)]


EXPLICIT: dict[str, Callable[[Any, Any], object]] = {
    "update_fields": lambda _, stock: stock.save(update_fields=iter(["sold"])),
    "update_or_create": lambda model, _: model.objects.update_or_create(pk=1, defaults={"sold": 0}),
    "bulk_update": lambda model, stock: model.objects.bulk_update([stock], ["sold"]),
    "fixture": lambda _, stock: next(serializers.deserialize("json", serializers.serialize("json", [stock]))).save(),
    "value": lambda model, _: model(pk=1, sold=Value(0)).save(),
}


@pytest.mark.parametrize("way", EXPLICIT)
def test_explicit_write_passes(app: Any, stale: Any, way: str) -> None:
    stale.sold = 0
    EXPLICIT[way](app.Stock, stale)
    assert stored(app) == [(1, 0)]


@pytest.mark.skipif(django.VERSION >= (6,), reason="Django 6 has no positional arguments in save()")
@pytest.mark.filterwarnings("ignore:Passing positional arguments")
def test_positional_arguments(app: Any, stale: Any) -> None:
    stale.sold = 0
    with tables(app, "sqlite"):
        app.Stock.objects.using("sqlite").create(pk=2)
        with pytest.raises(UsageError, match="protected"):
            app.Stock(pk=2, sold=1).save(False, False, "sqlite")
    stale.save(False, False, None, iter(["sold"]))
    assert stored(app) == [(1, 0)]


def test_fields_that_the_model_chooses_are_not_explicit(app: Any) -> None:
    shelf = app.Shelf.objects.create(sold=READ)
    app.Shelf.objects.update(sold=SOLD)
    shelf.save()
    shelf.sold = 4
    with pytest.raises(UsageError, match=r"Value\(4\)"):
        shelf.save()
    assert app.Shelf.objects.get().sold == SOLD
    shelf.sold = Value(4)
    shelf.save()
    assert app.Shelf.objects.get().sold == 4


def test_advice_for_a_key_in_defaults(app: Any, stale: Any) -> None:
    with pytest.raises(UsageError, match=r"Value\(0\)"):  # Django passes no update_fields here
        app.Stock.objects.update_or_create(id=1, defaults={"id": 1, "sold": 0})
    app.Stock.objects.update_or_create(id=1, defaults={"id": 1, "sold": Value(0)})
    app.Stock.objects.update_or_create(id=2, defaults={"id": 2, "sold": Value(7)})
    assert stored(app) == [(1, 0), (1, 7)]


def test_advice_after_bulk_update(app: Any, stale: Any) -> None:
    stale.sold = 0
    app.Stock.objects.bulk_update([stale], ["sold"])
    stale.price = 2
    with pytest.raises(UsageError, match=r"bulk_update.* refresh_from_db\(fields=\['sold'\]\)"):
        stale.save()
    stale.refresh_from_db(fields=["sold"])
    sell(app, stale).save()
    assert stored(app) == [(2, SOLD)]


def test_explicit_value_is_written_once(app: Any, stale: Any) -> None:
    stale.sold = 0
    stale.save(update_fields=["sold"])
    sell(app, stale).save()
    app.Stock.objects.update_or_create(pk=1, defaults={"price": 2})
    assert stored(app) == [(2, SOLD)]


def test_instance_built_by_hand(app: Any, stale: Any) -> None:
    app.Stock.objects.update(returned=1)
    with pytest.raises(UsageError, match="protected"):
        app.Stock(pk=1, price=9).save()
    app.Stock(pk=1, price=2, sold=SOLD).save()
    assert (stored(app), app.Stock.objects.get().returned) == ([(2, SOLD)], 1)


def test_new_rows_get_their_values(app: Any, stale: Any) -> None:
    stale.pk, stale.sold = 7, 70
    stale.save()
    stale.pk, stale.sold = 8, 80
    stale.save(force_insert=True)
    app.Stock(pk=9, sold=90).save()
    app.Stock.objects.filter(pk=1).delete()  # the sequence starts there
    stale.pk, stale.sold = None, 10
    stale.save()
    assert [sold for _, sold in stored(app)] == [10, 70, 80, 90]


def test_other_database(app: Any, stale: Any) -> None:
    with tables(app, "sqlite"):
        stale.sold = 0
        stale.save(using="sqlite")
        app.Stock.objects.using("sqlite").update(sold=1)
        stale.save(using="sqlite")
        stale.save(using="default")
        assert (stored(app), stored(app, "sqlite")) == ([(1, SOLD)], [(1, 1)])


def test_asave(app: Any, stale: Any) -> None:
    from asgiref.sync import sync_to_async

    async def save() -> None:
        try:
            await stale.asave()
            stale.sold = F("sold") + 1
            await stale.asave()
            stale.sold += 1
            with pytest.raises(UsageError, match="protected"):
                await stale.asave()
        finally:
            await sync_to_async(connections.close_all)()

    asyncio.run(save())
    assert stored(app) == [(1, SOLD + 1)]


def test_claimed_foreign_key(app: Any, stale: Any) -> None:
    seat = app.Seat.objects.create()
    app.Seat.objects.update(stock=stale)
    seat.save()
    assert app.Seat.objects.values_list("stock", "row").get() == (1, 2)  # the model's own save() has run twice
    seat.stock_id = 2
    with pytest.raises(UsageError, match="protected"):
        seat.save()


def test_model_is_otherwise_unchanged(app: Any) -> None:
    seen = []
    with receiving(pre_save, lambda update_fields, **_: seen.append(update_fields)):
        book = app.Book.objects.create()
        book.save()
    assert (seen, book.stamps, book.save.alters_data) == ([None, None], 2, True)
    assert app.Stock._meta.get_field("sold").deconstruct()[1:] == ("django.db.models.IntegerField", [], {"default": 0})


def test_mistakes_are_rejected(app: Any) -> None:
    from assent_tx.django import protect_counters

    for arguments, message in [
        ((app.Stock,), "its fields"),
        (("stockroom.Stock", "sold"), "concrete model"),
        ((app.Stamping, "stamps"), "concrete model"),
        ((app.Stock, "price", "sould"), "no field 'sould'"),
        ((app.Stock, "id"), "cannot be a counter"),
        ((app.Stock, "seat"), "cannot be a counter"),
    ]:
        with pytest.raises(UsageError, match=message):
            protect_counters(*arguments)
