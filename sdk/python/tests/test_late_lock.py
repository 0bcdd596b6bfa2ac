"""The warning about a key that an own branch locks after its snapshot."""

import asyncio
import contextvars
from typing import Any

import pytest
from sqlalchemy import Engine, create_engine
from sqlalchemy.ext.asyncio import create_async_engine
from support import driver_url

from assent_tx import AsyncClient, Client, Lock, shared
from assent_tx.django import Django
from assent_tx.sqlalchemy import AsyncSQLAlchemy, SQLAlchemy


def late_locks(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [message for message in caplog.messages if message.startswith("LATE_LOCK")]


@pytest.mark.parametrize(
    ("level", "early", "service", "late", "warnings"),
    [
        ("REPEATABLE READ", ["a"], "shop-db", "b", 1),
        ("SERIALIZABLE", ["a/1"], "shop-db", "a/10", 1),
        ("SERIALIZABLE", ["a/1"], "shop-db", "a", 1),
        ("SERIALIZABLE", ["a"], "shop-db", "/", 1),
        ("READ COMMITTED", ["a"], "shop-db", "b", 0),
        ("SERIALIZABLE", [shared("a")], "shop-db", "a", 0),
        ("SERIALIZABLE", ["a"], "shop-db", "a/1/x", 0),
        ("SERIALIZABLE", [], "shop-db", "b", 0),
        ("SERIALIZABLE", ["a"], "till", "b", 0),
    ],
)
@pytest.mark.usefixtures("till")
def test_a_client_warns_once_about_a_key_that_no_earlier_lock_covers(
    endpoints: list[str],
    engine: Engine,
    caplog: pytest.LogCaptureFixture,
    level: Any,
    early: list[str | Lock],
    service: str,
    late: str,
    warnings: int,
) -> None:
    with Client(endpoints, own=SQLAlchemy(engine, service="shop-db", isolation_level=level)) as client:
        for _ in range(2):
            client.run(lambda tx: tx.lock(service, late), locks=early)
    assert len(late_locks(caplog)) == warnings


def test_a_join_warns_at_the_default_level_of_its_server(
    endpoints: list[str], database: str, caplog: pytest.LogCaptureFixture
) -> None:
    engine = create_engine(database, connect_args={"options": "-c default_transaction_isolation=serializable"})
    with Client(endpoints) as caller, Client(endpoints, own=SQLAlchemy(engine, service="shop-db")) as called:

        def join(headers: dict[str, str]) -> None:
            called.join_tx(headers, lambda tx: tx.lock("shop-db", "b"), locks="a")

        caller.run(lambda tx: contextvars.Context().run(join, tx.headers()))
    engine.dispose()
    (warning,) = late_locks(caplog)
    assert warning.endswith("(service shop-db, key b)")


@pytest.mark.parametrize("driver", ["psycopg", "asyncpg"])
def test_an_async_client_warns(
    endpoints: list[str], database: str, caplog: pytest.LogCaptureFixture, driver: str
) -> None:
    async def main() -> None:
        engine = create_async_engine(driver_url(database, driver), isolation_level="REPEATABLE READ")
        async with AsyncClient(endpoints, own=AsyncSQLAlchemy(engine, service="shop-db")) as client:
            await client.run(lambda tx: tx.lock("shop-db", "b"), locks="a")
        await engine.dispose()

    asyncio.run(main())
    assert len(late_locks(caplog)) == 1


@pytest.mark.parametrize(("level", "warnings"), [("read committed", 0), ("repeatable read", 1)])
@pytest.mark.usefixtures("django_database")
def test_django_warns_at_the_level_of_its_session(
    endpoints: list[str], caplog: pytest.LogCaptureFixture, level: str, warnings: int
) -> None:
    from django.db import connection

    try:
        with connection.cursor() as cursor:
            cursor.execute(f"SET default_transaction_isolation = '{level}'")
        with Client(endpoints, own=Django(service="shop-db")) as client:
            client.run(lambda tx: tx.lock("shop-db", "b"), locks="a")
    finally:
        connection.close()
    assert len(late_locks(caplog)) == warnings
