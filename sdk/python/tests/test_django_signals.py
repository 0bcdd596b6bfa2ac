"""Signal handlers add operations. One that has no local commit around it is told where to open one."""

from collections.abc import Iterator
from typing import Any

import pytest
from django.db import connection, models, transaction
from django.db.models.signals import post_delete, post_save
from local_commits import LONG, Stored, guide_example, pay
from support import eventually, query, temporary_database

from assent_tx import Aborted, Client, UsageError

REPLACE = r"if transaction.atomic\(\) .* replace the outermost one"


@pytest.fixture
def seats(django_database: None) -> Iterator[Any]:
    from stockroom.models import Seat

    with connection.schema_editor() as editor:
        editor.create_model(Seat)
    yield Seat.objects
    with connection.schema_editor() as editor:
        editor.delete_model(Seat)


@pytest.mark.parametrize("uses", ["atomic", "current_submission"])
@pytest.mark.parametrize("call", ["get_or_create", "update_or_create", "delete"])
def test_advice_works(seats: Any, client: Client[Any], stored: Stored, call: str, uses: str, request: Any) -> None:
    from assent_tx.django import atomic, current_submission

    def handler(**_: Any) -> None:
        if uses == "current_submission":
            current_submission().add(pay())
            return
        with atomic(client, "shop-db") as submission:
            submission.add(pay())

    def statement() -> object:
        return seats.all().delete() if call == "delete" else getattr(seats, call)(pk=2)

    seats.create(pk=1)
    signal = post_delete if call == "delete" else post_save
    signal.connect(handler)
    request.addfinalizer(lambda: signal.disconnect(handler))

    with pytest.raises(UsageError) as raised:
        statement()
    place = f"{__file__}:{statement.__code__.co_firstlineno + 1}"
    assert f"{call}(), so wrap the statement at {place} in assent_tx.django.atomic" in str(raised.value)
    assert (seats.count(), stored()) == (1, ([], []))

    # Here, wrapping the statement would fail again. The local commit below takes the place of this block.
    with pytest.raises(UsageError, match=REPLACE), transaction.atomic():
        statement()

    with atomic(client, "shop-db", **LONG):
        statement()
    assert (seats.count(), stored()) == (0 if call == "delete" else 2, ([], ["paid"]))


@pytest.mark.usefixtures("django_database")
def test_advice_outside_a_handler() -> None:
    from assent_tx.django import current_submission

    with pytest.raises(UsageError, match=REPLACE), transaction.atomic():
        current_submission()


@pytest.fixture
def lines(django_database: None) -> Iterator[Any]:
    """The cart lines of the guide, with its signal handlers."""

    class Line(models.Model):
        hold_name, item_id, quantity = models.TextField(), models.IntegerField(), models.IntegerField()

        class Meta:
            app_label = "store"

    example = guide_example("signals.py")
    with connection.schema_editor() as editor:
        editor.create_model(Line)
    yield Line.objects
    post_save.disconnect(example["hold_stock"], Line)
    post_delete.disconnect(example["release_stock"], Line)
    with connection.schema_editor() as editor:
        editor.delete_model(Line)


@pytest.fixture(scope="session")
def stock(assent_coordinator: Any, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    operations = tmp_path_factory.mktemp("stock") / "stock.yaml"
    operations.write_text("operations: {buy: {take: item.available, by: {item: id}, hold: 15m}}")
    with temporary_database() as url:
        query(url, "CREATE TABLE item (id int PRIMARY KEY, available int NOT NULL)")
        query(url, "INSERT INTO item VALUES (1, 5)")
        assent_coordinator.start_agent("stock", url, "--operations", str(operations))
        yield url


def test_example_holds_what_the_cart_has(lines: Any, stock: str, client: Client[Any]) -> None:
    from assent_tx.django import atomic

    def put(quantity: int) -> None:
        with atomic(client, "shop-db", **LONG):
            lines.update_or_create(hold_name="cart/1", item_id=1, defaults={"quantity": quantity})

    def wait_for(available: int) -> None:
        eventually(lambda: query(stock, "SELECT available FROM item") == [available])

    put(2)
    wait_for(available=3)
    put(1)
    wait_for(available=4)
    with pytest.raises(Aborted):
        put(6)
    assert lines.get().quantity == 1
    with atomic(client, "shop-db", **LONG):
        lines.all().delete()
    wait_for(available=5)
