"""An application's tests, which test_django_holds.py runs in this order with pytest-django."""

import os
from pathlib import Path
from typing import Any

import pytest
from django.db import connection, connections
from django.test import TestCase
from stockroom.models import Stock
from support import eventually

from assent_tx import Client, Operation
from assent_tx.django import atomic
from assent_tx.testing import Recorder

pytestmark = pytest.mark.usefixtures("assent_holds")

TABLE = "assent_change.hold" if connection.vendor == "postgresql" else "assent_v1_hold"
HOLD = Operation("stock", {"op": "sell.hold", "hold": "cart/1", "id": 1, "amount": 2})


def rows(statement: str, using: str = "default") -> list[Any]:
    with connections[using].cursor() as cursor:
        cursor.execute(statement)
        return list(cursor.fetchall()) if cursor.description else []


def holds() -> int:
    return len(rows(f"SELECT name FROM {TABLE}"))


@pytest.fixture(scope="session")
def client(django_db_setup: None, assent_coordinator: Any) -> Any:
    Path("stock.yaml").write_text("operations: {sell: {use: stockroom_stock.sold, by: id, max: price, hold: 15m}}")
    assent_coordinator.start_agent("stock", os.environ["TEST_DATABASE"], "--operations", "stock.yaml")
    with Client(assent_coordinator.url) as client:
        yield client


class TestClassData(TestCase):
    """The first test to use this database, so no other has created the table."""

    databases = frozenset({"second"})

    @classmethod
    def setUpTestData(cls) -> None:
        cls.found = rows(f"SELECT name FROM {TABLE}", "second")

    def test_table_was_there(self) -> None:
        assert self.found == []


@pytest.mark.django_db
def test_recorder_finds_the_table() -> None:
    with atomic(Recorder(), "stock") as submission:
        Stock.objects.create()
        submission.add(HOLD)
    assert holds() == 0


class TestHoldOfItsOwn(TestCase):
    def test_insert(self) -> None:
        rows(f"INSERT INTO {TABLE} (target, row_key, name, kind, service) VALUES ('', '', '', '', '')")
        assert holds() == 1


@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize("turn", [1, 2])
def test_agent_holds(client: Client[Any], turn: int) -> None:
    assert holds() == 0
    Stock.objects.create(pk=1, price=10)
    client.submit([HOLD], timeout=600, deadline=120)
    assert (Stock.objects.get(pk=1).sold, holds()) == (2, 1)  # a leaked hold would have covered the amount


@pytest.mark.django_db(transaction=True, databases=["second"])
@pytest.mark.usefixtures("client")  # which writes stock.yaml
def test_columns_are_those_of_the_agent(assent_coordinator: Any) -> None:
    def columns() -> set[Any]:
        schema = "'assent_change'" if connection.vendor == "postgresql" else "DATABASE()"
        statement = (
            "SELECT column_name, data_type, character_maximum_length, numeric_scale, collation_name, is_nullable "
            f"FROM information_schema.columns WHERE table_schema = {schema} AND table_name = '{TABLE.split('.')[-1]}'"
        )
        return set(rows(statement, "second"))

    ours = columns()
    rows(f"DROP TABLE {TABLE}", "second")
    assent_coordinator.start_agent("second", os.environ["TEST_DATABASE_2"], "--operations", "stock.yaml")
    eventually(columns)
    assert set() < ours <= columns()  # a later agent may add columns


def test_without_a_database() -> None:
    with pytest.raises(RuntimeError, match="Database access not allowed"):
        holds()
