"""An abort stops the function and its statement. Every wait here outlasts the test, unless it is interrupted."""

import asyncio
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any

import anyio
import pytest
from sqlalchemy import Engine, text
from sqlalchemy.ext.asyncio import create_async_engine
from support import driver_url, eventually, query

from assent_tx import Aborted, AsyncClient, AsyncTx, Client, Rejected, Tx, _tx
from assent_tx.sqlalchemy import AsyncSQLAlchemy, SQLAlchemy

LONG: Any = {"timeout": 600, "idle_timeout": 600}
SLEEP = "SELECT pg_sleep(600)"
WRITE = "INSERT INTO note VALUES ('a')"


class Operator:
    def __init__(self, client: Client[None], database: str):
        self.client, self._database = client, database

    def await_sleep(self) -> None:
        sleeping = "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND datname = current_database()"
        eventually(lambda: query(self._database, sleeping))

    def abort_during_sleep(self, id: str) -> None:
        def abort() -> None:
            self.await_sleep()
            self.client.rollback(id, deadline=120)

        threading.Thread(target=abort, daemon=True).start()

    def await_released(self, id: str) -> None:
        eventually(lambda: self.client.get(id).state == "aborted")


@pytest.fixture
def operator(endpoints: list[str], database: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[Operator]:
    monkeypatch.setattr(_tx, "_CHECK_INTERVAL", 0.05)
    with Client[None](endpoints) as client:
        yield Operator(client, database)


@pytest.fixture(params=["sqlalchemy", "django"])
def shop(request: pytest.FixtureRequest, endpoints: list[str], engine: Engine) -> Iterator[Client[Any]]:
    adapter: Any = SQLAlchemy(engine, service="shop-db")
    if request.param == "django":
        request.getfixturevalue("django_database")
        from assent_tx.django import Django

        adapter = Django(service="shop-db")
    with Client(endpoints, own=adapter) as client:
        yield client


def execute(tx: Tx[Any], statement: str) -> None:
    if hasattr(tx.db, "cursor"):
        tx.db.cursor().execute(statement)
    else:
        tx.db.execute(text(statement))


def run_or_join(client: Any, caller: Any, work: Callable[[Any], Any], joins: bool) -> Any:
    return caller.run(lambda tx: client.join_tx(tx.headers(), work), **LONG) if joins else client.run(work, **LONG)


@pytest.mark.parametrize("joins", [False, True])
def test_an_abort_cancels_the_statement(
    joins: bool, shop: Client[Any], operator: Operator, notes: Callable[[], list[str]]
) -> None:
    def work(tx: Tx[Any]) -> None:
        execute(tx, WRITE)
        operator.abort_during_sleep(tx.id)
        execute(tx, SLEEP)

    with pytest.raises(Aborted):
        run_or_join(shop, operator.client, work, joins)
    shop.run(lambda tx: execute(tx, WRITE))
    assert notes() == ["a"]


def test_a_busy_thread_loses_its_keys_and_cannot_write(
    shop: Client[Any], operator: Operator, notes: Callable[[], list[str]]
) -> None:
    def work(tx: Tx[Any]) -> None:
        execute(tx, WRITE)
        operator.client.rollback(tx.id, deadline=120)
        assert tx.aborted.wait(180)
        operator.await_released(tx.id)
        with pytest.raises(Aborted):
            execute(tx, WRITE)

    with pytest.raises(Aborted):
        shop.run(work, **LONG)
    assert notes() == []


@pytest.mark.parametrize(
    ("limit", "error"), [({"timeout": 0.3}, Aborted), ({"deadline": 0.3}, (Rejected, Aborted, TimeoutError))]
)
@pytest.mark.usefixtures("operator")
def test_a_time_limit_ends_the_statement(limit: dict[str, float], error: Any, client: Client[Any]) -> None:
    with pytest.raises(error):
        client.run(lambda tx: execute(tx, SLEEP), tries=1, **LONG | limit)
    client.run(lambda tx: None)


def test_a_function_keeps_the_error_that_it_makes_of_an_abort(client: Client[Any], operator: Operator) -> None:
    def work(tx: Tx[Any]) -> None:
        operator.client.rollback(tx.id, deadline=120)
        try:
            tx.lock("shop-db", "a")
        except Aborted as abort:
            raise LookupError from abort

    with pytest.raises(LookupError):
        client.run(work, **LONG)


@pytest.mark.parametrize("driver", ["psycopg", "asyncpg"])
def test_an_abort_cancels_the_task_and_its_statement(
    driver: str, database: str, endpoints: list[str], operator: Operator, notes: Callable[[], list[str]]
) -> None:
    async def slow(tx: AsyncTx[Any]) -> None:
        await tx.db.execute(text(WRITE))
        operator.abort_during_sleep(tx.id)
        await tx.db.execute(text(SLEEP))

    async def join(tx: AsyncTx[Any]) -> None:
        joins.append(asyncio.create_task(client.join_tx(tx.headers(), slow)))
        await asyncio.Event().wait()

    async def fail() -> None:
        await asyncio.to_thread(operator.await_sleep)
        raise LookupError

    async def main() -> None:
        async with asyncio.timeout(180), client, AsyncClient[None](endpoints) as caller:
            for call in lambda: client.run(slow, **LONG), lambda: caller.run(join, **LONG), joins.pop:
                with pytest.raises(Aborted) as aborted:
                    await call()
                await asyncio.to_thread(operator.await_released, aborted.value.id)
            with pytest.raises(LookupError):
                await client.run(lambda tx: asyncio.gather(tx.db.execute(text(SLEEP)), fail()), **LONG)
            async with anyio.create_task_group() as group:  # as in Starlette, it cancels every later await too
                group.start_soon(lambda: client.run(lambda tx: tx.db.execute(text(SLEEP)), **LONG))
                await asyncio.to_thread(operator.await_sleep)
                group.cancel_scope.cancel()
            await client.run(lambda tx: tx.db.execute(text(WRITE)))
        assert engine.pool.checkedout() == 0
        await engine.dispose()

    engine = create_async_engine(driver_url(database, driver))
    client = AsyncClient(endpoints, own=AsyncSQLAlchemy(engine, service="shop-db"))
    joins: list[asyncio.Task[None]] = []
    asyncio.run(main())
    assert notes() == ["a"]


@pytest.mark.usefixtures("operator")
def test_a_function_that_a_conflict_stops_runs_again(endpoints: list[str]) -> None:
    async def older(tx: AsyncTx[None]) -> None:
        await tx.lock("shop-db", "first")
        began.set()
        await locked.wait()
        await tx.lock("shop-db", "second")

    async def younger(tx: AsyncTx[None]) -> str:
        if locked.is_set():
            return "retried"
        await tx.lock("shop-db", "second")
        locked.set()
        with suppress(Aborted):
            await tx.lock("shop-db", "first")
        return await asyncio.sleep(600, "not stopped")

    async def main() -> None:
        async with asyncio.timeout(180), AsyncClient[None](endpoints) as client, asyncio.TaskGroup() as tasks:
            tasks.create_task(client.run(older, **LONG))
            await began.wait()
            assert await client.run(younger, **LONG) == "retried"

    began, locked = asyncio.Event(), asyncio.Event()
    asyncio.run(main())
