"""A signal handler that has no local commit around it is told which statement to wrap."""

from collections.abc import Iterator
from typing import Any

import pytest
from django.db import connection
from django.db.models.signals import post_delete, post_save
from local_commits import LONG, Stored, pay

from assent_tx import Client, UsageError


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

    with atomic(client, "shop-db", **LONG):
        statement()
    assert (seats.count(), stored()) == (0 if call == "delete" else 2, ([], ["paid"]))
