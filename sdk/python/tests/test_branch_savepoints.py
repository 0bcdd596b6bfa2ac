"""Steps inside a savepoint of an own branch. The differential tables have the ordinary cases for each adapter."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial

import pytest
from local_commits import BOTH, LONG, NOTHING, Note, pay
from sqlalchemy import create_engine, event, text
from sqlalchemy.exc import IntegrityError
from sqlalchemy.ext.asyncio import create_async_engine
from support import driver_url, query

from assent_tx import AsyncClient, Client, Rejected, UsageError, _steps, django, sqlalchemy
from assent_tx.sqlalchemy import AsyncSQLAlchemy, SQLAlchemy

PAYMENT = pay().payload
ORDER = text("INSERT INTO note VALUES ('order')")


def driver_of(tx):
    return tx.db.connection().connection.driver_connection


@contextmanager
def driver_savepoint(tx):
    with driver_of(tx).cursor() as cursor:
        cursor.execute("SAVEPOINT hidden")
        try:
            yield
        finally:
            cursor.execute("ROLLBACK TO hidden")


SAVEPOINTS = {
    "begin": lambda tx: tx.db.begin(),
    "begin_nested": lambda tx: tx.db.begin_nested(),
    "driver": driver_savepoint,
}


def undoing(step, savepoint="driver"):
    def work(tx):
        with suppress(KeyError), SAVEPOINTS[savepoint](tx):
            step(tx)
            raise KeyError
        tx.db.merge(Note(text="order"))

    return work


@pytest.mark.parametrize("savepoint", SAVEPOINTS)
@pytest.mark.parametrize("step", ["defer", "now"])
def test_a_write_fails_its_transaction(step, savepoint, client, stored):
    work = undoing(lambda tx: getattr(tx, step)("till", PAYMENT), savepoint)
    with pytest.raises(UsageError, match=r"^STEP_ROLLED_BACK"):
        client.run(work, **LONG)
    assert stored() == NOTHING


def test_a_later_step_does_not_hide_the_rollback(client, stored):
    def work(tx):
        undoing(lambda tx: tx.defer("till", PAYMENT))(tx)
        tx.defer("till", PAYMENT)

    with pytest.raises(UsageError, match=r"^STEP_ROLLED_BACK"):
        client.run(work, **LONG)
    assert stored() == NOTHING


@pytest.mark.parametrize("savepoint", SAVEPOINTS)
def test_a_lock_a_read_and_a_rejected_step_do_not_count(savepoint, client, stored):
    def steps(tx):
        tx.lock("till", "notes")
        tx.now("till", {"op": "read"})
        with pytest.raises(Rejected):
            tx.defer("nobody", {})

    client.run(lambda tx: (undoing(steps, savepoint)(tx), tx.defer("till", PAYMENT)), **LONG)
    assert stored() == BOTH


def test_a_step_bypasses_the_session(client, stored):
    def work(tx):
        tx.db.add(Note(text="order"))
        event.listen(tx.db, "after_begin", lambda *_: seen.append("begun"))
        tx.defer("till", PAYMENT)
        seen.append(len(tx.db.new))

    seen = []
    client.run(work, **LONG)
    assert (seen, stored()) == ([1, "begun"], BOTH)


def test_steps_run_in_threads_and_between_the_rows_of_a_cursor(client, stored):
    def work(tx):
        with ThreadPoolExecutor(4) as threads:
            steps = [threads.submit(tx.defer, "till", PAYMENT) for _ in range(4)]
            for _ in tx.db.execute(text("SELECT generate_series(1, 3)"), execution_options={"yield_per": 1}):
                tx.defer("till", PAYMENT)
            tx.db.execute(ORDER)
            for step in steps:
                step.result()

    client.run(work, **LONG)
    assert stored() == (["order"], ["paid"] * 7)


def test_only_a_read_can_run_on_a_busy_connection(database, endpoints, stored, monkeypatch):
    def work(tx):
        for _ in driver_of(tx).cursor().stream("SELECT 1"):
            tx.now("till", {"op": "read"})
            with pytest.raises(UsageError, match=r"^STEP_NOT_COUNTED.*busy"):
                tx.defer("till", PAYMENT)
        tx.db.execute(ORDER)

    monkeypatch.setattr(_steps, "_BUSY_WAIT", 0)
    engine = create_engine(driver_url(database, "psycopg"))
    client = Client(endpoints, own=SQLAlchemy(engine, service="shop-db"))
    with client, pytest.raises(UsageError, match=r"^STEP_NOT_COUNTED"):
        client.run(work, **LONG)
    engine.dispose()
    assert stored() == NOTHING


def test_a_write_cannot_follow_a_failed_statement(client, stored):
    def work(tx):
        with suppress(UsageError), tx.db.begin_nested():
            with suppress(IntegrityError):
                tx.db.execute(text("INSERT INTO note VALUES ('a'), ('a')"))
            tx.defer("till", PAYMENT)

    with pytest.raises(UsageError, match=r"^STEP_NOT_COUNTED"):
        client.run(work, **LONG)
    assert stored() == NOTHING


@pytest.fixture(params=["psycopg", "asyncpg"])
def run_async(request, database, endpoints):
    async def main(work):
        engine = create_async_engine(driver_url(database, request.param))
        try:
            async with AsyncClient(endpoints, own=AsyncSQLAlchemy(engine, service="shop-db")) as client:
                await client.run(work, **LONG)
        finally:
            await engine.dispose()

    return lambda work: asyncio.run(main(work))


def test_steps_are_gathered_with_a_statement(run_async, stored, monkeypatch):
    async def work(tx):
        await tx.db.execute(text("SELECT 1"))
        await asyncio.gather(tx.defer("till", PAYMENT), tx.db.execute(ORDER), tx.now("till", PAYMENT))
        await asyncio.gather(tx.db.execute(text("SELECT pg_sleep(0.05)")), tx.defer("till", PAYMENT))
        async for _ in await tx.db.stream(text("SELECT 1")):
            await tx.defer("till", PAYMENT)

    monkeypatch.setattr(_steps, "_BUSY_WAIT", 0)
    run_async(work)
    assert stored() == (["order"], ["paid"] * 4)


def test_a_step_that_returns_after_the_rollback_counts(run_async, stored):
    async def work(tx):
        await tx.db.execute(ORDER)
        await tx.db.execute(text("SAVEPOINT duplicate"))
        step = asyncio.ensure_future(tx.defer("till", PAYMENT))
        with pytest.raises(IntegrityError):
            await asyncio.gather(step, tx.db.execute(ORDER))
        await tx.db.execute(text("ROLLBACK TO duplicate"))
        await step

    with pytest.raises(UsageError, match=r"^STEP_ROLLED_BACK"):
        run_async(work)
    assert stored() == NOTHING


def test_a_step_inside_an_async_stream_does_not_hang(database, endpoints, stored, monkeypatch):
    async def work(tx):
        driver = (await (await tx.db.connection()).get_raw_connection()).driver_connection
        async for _ in driver.cursor().stream("SELECT 1"):
            with suppress(UsageError):
                await tx.defer("till", PAYMENT)

    async def main():
        engine = create_async_engine(driver_url(database, "psycopg"))
        async with AsyncClient(endpoints, own=AsyncSQLAlchemy(engine, service="shop-db")) as client:
            with pytest.raises(UsageError, match=r"^STEP_NOT_COUNTED.*busy"):
                await client.run(work, **LONG)
        await engine.dispose()

    monkeypatch.setattr(_steps, "_BUSY_WAIT", 0)
    asyncio.run(main())
    assert stored() == NOTHING


@pytest.fixture(params=["SQLAlchemy", "Django"])
def run_in_threads(request, endpoints, engine, database, django_database, monkeypatch):
    """Runs work that can take a payment on another thread, in the middle of a statement of its own."""
    in_django = request.param == "Django"

    def execute(tx, statement):
        if in_django:
            with tx.db.cursor() as cursor:
                cursor.execute(statement)
        else:
            tx.db.connection().exec_driver_sql(statement)

    def await_waiting(tx):
        while not query(database, "SELECT 1 FROM pg_locks WHERE locktype = 'advisory' AND objid = 7 AND NOT granted"):
            assert not tx.aborted.is_set()

    def run(work):
        def pay_during_statement(tx):
            def take_step():
                await_waiting(tx)
                tx.defer("till", PAYMENT)

            def unblock():
                assert has_looked.wait(120)
                blocker.rollback()

            payment, unblocked = threads.submit(take_step), threads.submit(unblock)
            execute(tx, "SELECT pg_advisory_xact_lock(7)")
            unblocked.result()
            return payment

        def is_busy(local, original=(django if in_django else sqlalchemy)._Local.is_busy):
            busy = original(local)
            has_looked.set()
            return busy

        has_looked = threading.Event()
        monkeypatch.setattr((django if in_django else sqlalchemy)._Local, "is_busy", is_busy)
        own = django.Django(service="shop-db") if in_django else SQLAlchemy(engine, service="shop-db")
        with engine.connect() as blocker, ThreadPoolExecutor(2) as threads, Client(endpoints, own=own) as client:
            blocker.exec_driver_sql("SELECT pg_advisory_xact_lock(7)")
            client.run(lambda tx: work(partial(execute, tx), partial(pay_during_statement, tx)), **LONG)

    return run


def test_a_step_outwaits_a_slow_statement_of_another_thread(run_in_threads, stored, monkeypatch):
    def work(execute, pay_during_statement):
        pay_during_statement().result()
        execute(ORDER.text)

    monkeypatch.setattr(_steps, "_BUSY_WAIT", 0)
    run_in_threads(work)
    assert stored() == BOTH


def test_a_rollback_does_not_overtake_the_step_of_another_thread(run_in_threads, stored, monkeypatch):
    def work(execute, pay_during_statement):
        execute("SAVEPOINT s")
        payment = pay_during_statement()
        execute("ROLLBACK TO s")
        payment.result()

    async def await_connection_slowly(counter, original=_steps.StepCounter._await_connection):
        await original(counter)
        threading.Event().wait(0.2)  # the step's thread loses the processor

    monkeypatch.setattr(_steps.StepCounter, "_await_connection", await_connection_slowly)
    with pytest.raises(UsageError, match=r"^STEP_ROLLED_BACK"):
        run_in_threads(work)
    assert stored() == NOTHING
