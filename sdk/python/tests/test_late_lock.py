"""A key that an own branch locks after its snapshot."""

import asyncio
import contextvars
from contextlib import AbstractContextManager, nullcontext, suppress
from typing import Any

import pytest
from sqlalchemy import Engine, create_engine
from sqlalchemy.ext.asyncio import create_async_engine
from support import driver_url

from assent_tx import AsyncClient, Client, Lock, UsageError, shared
from assent_tx.django import Django
from assent_tx.sqlalchemy import AsyncSQLAlchemy, SQLAlchemy


def refused_if(is_late: bool, key: str = "b") -> AbstractContextManager[Any]:
    message = f"^locked a key after its snapshot: the own branch of shop-db .* under {key}:"
    return pytest.raises(UsageError, match=message) if is_late else nullcontext()


@pytest.mark.parametrize(
    ("level", "early", "service", "late", "is_late"),
    [
        ("REPEATABLE READ", ["a"], "shop-db", "b", True),
        ("SERIALIZABLE", ["a/1"], "shop-db", "a/10", True),
        ("SERIALIZABLE", ["a/1"], "shop-db", "a", True),
        ("SERIALIZABLE", ["a"], "shop-db", "/", True),
        ("READ COMMITTED", ["a"], "shop-db", "b", False),
        ("SERIALIZABLE", [shared("a")], "shop-db", "a", False),
        ("SERIALIZABLE", ["a"], "shop-db", "a/1/x", False),
        ("SERIALIZABLE", [], "shop-db", "b", False),
        ("SERIALIZABLE", ["a"], "till", "b", False),
    ],
)
@pytest.mark.usefixtures("till")
def test_a_key_that_no_earlier_lock_covers_fails_even_if_the_error_is_caught(
    endpoints: list[str],
    engine: Engine,
    level: Any,
    early: list[str | Lock],
    service: str,
    late: str,
    is_late: bool,
) -> None:
    def work(tx: Any) -> None:
        with suppress(UsageError):
            tx.lock(service, late)

    own = SQLAlchemy(engine, service="shop-db", isolation_level=level)
    with Client(endpoints, own=own) as client, refused_if(is_late, late):
        client.run(work, locks=early)


@pytest.mark.parametrize(("own_keys", "is_late"), [(["a/1", "b"], True), ("a/1", False)])
@pytest.mark.usefixtures("till")
def test_a_step_at_several_services_is_checked_for_every_key(
    endpoints: list[str], engine: Engine, own_keys: Any, is_late: bool
) -> None:
    own = SQLAlchemy(engine, service="shop-db", isolation_level="SERIALIZABLE")
    with Client(endpoints, own=own) as client, refused_if(is_late):
        client.run(lambda tx: tx.lock({"till": shared("b"), "shop-db": own_keys}), locks="a")


def test_a_join_fails_at_the_default_level_of_its_server(endpoints: list[str], database: str) -> None:
    engine = create_engine(database, connect_args={"options": "-c default_transaction_isolation=serializable"})
    with Client(endpoints) as caller, Client(endpoints, own=SQLAlchemy(engine, service="shop-db")) as called:

        def join(headers: dict[str, str]) -> None:
            called.join_tx(headers, lambda tx: tx.lock("shop-db", "b"), locks="a")

        with refused_if(True):
            caller.run(lambda tx: contextvars.Context().run(join, tx.headers()))
    engine.dispose()


@pytest.mark.parametrize("driver", ["psycopg", "asyncpg"])
def test_an_async_client_fails(endpoints: list[str], database: str, driver: str) -> None:
    async def main() -> None:
        engine = create_async_engine(driver_url(database, driver), isolation_level="REPEATABLE READ")
        async with AsyncClient(endpoints, own=AsyncSQLAlchemy(engine, service="shop-db")) as client:
            with refused_if(True):
                await client.run(lambda tx: tx.lock("shop-db", "b"), locks="a")
        await engine.dispose()

    asyncio.run(main())


@pytest.mark.parametrize(("level", "is_late"), [("read committed", False), ("repeatable read", True)])
@pytest.mark.usefixtures("django_database")
def test_django_fails_at_the_level_of_its_session(endpoints: list[str], level: str, is_late: bool) -> None:
    from django.db import connection

    try:
        with connection.cursor() as cursor:
            cursor.execute(f"SET default_transaction_isolation = '{level}'")
        with Client(endpoints, own=Django(service="shop-db")) as client, refused_if(is_late):
            client.run(lambda tx: tx.lock("shop-db", "b"), locks="a")
    finally:
        connection.close()
