"""The settings that restore the behavior of 0.4.0."""

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from datetime import date

import httpx2
import pytest
from sqlalchemy import Engine, create_engine, exc, text
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.orm import Session
from support import driver_url, query, wsgi_server

from assent_tx import AlreadyJoined, AsyncClient, Client, ExternalCall, Participant, Tx, new_id
from assent_tx.sqlalchemy import AsyncSQLAlchemy, SQLAlchemy

Notes = Callable[[], list[str]]


def write(db: Session) -> None:
    db.execute(text("INSERT INTO note VALUES ('a')"))


def test_a_second_lenient_join_does_not_abort(engine: Engine, endpoints: list[str], notes: Notes) -> None:
    def call_twice(tx: Tx[None]) -> None:
        thread.submit(service.join, tx.headers(), write).result()
        with pytest.raises(AlreadyJoined):
            thread.submit(service.join, tx.headers(), write).result()

    service = Client(endpoints, own=SQLAlchemy(engine, service="shop-db"), lenient_joins=True)
    with service, Client[None](endpoints) as caller, ThreadPoolExecutor(1) as thread:
        caller.run(call_twice)
    assert notes() == ["a"]


def test_an_ignored_bind_runs_in_the_branch(engine: Engine, endpoints: list[str], notes: Notes) -> None:
    class Routing(Session):
        def get_bind(self, *_: object, **__: object) -> Engine:
            return create_engine(engine.url)

    own = SQLAlchemy(engine, service="shop-db", session_class=Routing, ignore_binds=True)
    with Client(endpoints, own=own) as client:
        client.run(lambda tx: write(tx.db))
    assert notes() == ["a"]


@pytest.mark.parametrize(
    "options",
    [
        {"isolation_level": "REPEATABLE READ"},
        {"connect_args": {"options": "-c default_transaction_isolation=serializable"}},
    ],
)
def test_an_ignored_default_isolation_allows_a_concurrent_update(
    options: dict[str, object], database: str, endpoints: list[str], notes: Notes
) -> None:
    def append(tx: Tx[Session]) -> None:
        query(database, "UPDATE note SET text = text || 'b'")
        tx.db.execute(text("UPDATE note SET text = text || 'c'"))

    query(database, "INSERT INTO note VALUES ('a')")
    engine = create_engine(database, **options)
    with Client(endpoints, own=SQLAlchemy(engine, service="shop-db", ignore_default_isolation=True)) as client:
        client.run(append)
    engine.dispose()
    assert notes() == ["abc"]


def test_only_the_default_isolation_is_ignored(database: str, endpoints: list[str]) -> None:
    async def main() -> list[str]:
        engine = create_async_engine(driver_url(database, "psycopg"), isolation_level="SERIALIZABLE")
        levels = []
        for bind in engine, engine.execution_options(isolation_level="REPEATABLE READ"):
            own = AsyncSQLAlchemy(bind, service="shop-db", ignore_default_isolation=True)
            async with AsyncClient(endpoints, own=own) as client:
                levels.append(await client.run(lambda tx: tx.db.scalar(text("SHOW transaction_isolation"))))
        await engine.dispose()
        return levels

    assert asyncio.run(main()) == ["read committed", "repeatable read"]


def test_pool_timeouts_raise_the_error_of_the_pool(database: str, endpoints: list[str]) -> None:
    engine = create_engine(database, pool_size=1, max_overflow=0, pool_timeout=3)
    client = Client(endpoints, own=SQLAlchemy(engine, service="shop-db"), pool_timeouts=True)
    with client, engine.connect(), pytest.raises(exc.TimeoutError):
        client.run(lambda tx: write(tx.db), timeout=0.5, deadline=120)
    engine.dispose()


def test_pool_timeouts_wait_for_other_branches_until_the_deadline(
    database: str, endpoints: list[str], notes: Notes
) -> None:
    entered, release = threading.Event(), threading.Event()

    def hold(tx: Tx[Session]) -> None:
        entered.set()
        release.wait(120)

    engine = create_engine(database, pool_size=3, max_overflow=0)  # admits one `run`
    client = Client(endpoints, own=SQLAlchemy(engine, service="shop-db"), pool_timeouts=True)
    with client, ThreadPoolExecutor(2) as threads:
        holder = threads.submit(client.run, hold, locks=["holder"])
        try:
            assert entered.wait(120)
            patient = threads.submit(client.run, lambda tx: write(tx.db), locks=["patient"])
            with pytest.raises(TimeoutError, match="no connection"):
                client.run(lambda tx: write(tx.db), locks=["late"], timeout=0.5, deadline=5)
        finally:
            release.set()
        holder.result()
        patient.result()
    engine.dispose()
    assert notes() == ["a"]


@pytest.mark.parametrize(("plain", "expected"), [(False, date(2026, 1, 2)), (True, "2026-01-02")])
def test_a_plain_result_is_not_converted(plain: bool, expected: object, engine: Engine) -> None:
    seen = []
    with wsgi_server() as server:
        hotel = Participant("hotel", SQLAlchemy(engine), url=server.url, plain_results=plain)

        @hotel.external_action
        def book(payload: object, call: ExternalCall) -> None: ...

        @book.undo
        def cancel(payload: object, result: date, call: ExternalCall) -> None:
            seen.append(result)

        server.set_app(hotel.wsgi())
        httpx2.post(
            f"{server.url}/actions/book/undo",
            json={"payload": {}, "result": "2026-01-02"},
            headers={"Idempotency-Key": f"{new_id()}/1/undo"},
            trust_env=False,
            timeout=120,
        )
        hotel.stop()
    assert seen == [expected]
