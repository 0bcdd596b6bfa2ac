"""Calls to a service that joins, inside and beside the savepoints of an own branch."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext, suppress

import pytest
from local_commits import BOTH, LONG, NOTHING, Note, django_execute, django_insert
from sqlalchemy import create_engine, text
from sqlalchemy.exc import DBAPIError
from sqlalchemy.ext.asyncio import create_async_engine
from support import driver_url

from assent_tx import Aborted, AsyncClient, Client, UsageError, shared
from assent_tx._io import block
from assent_tx.django import Django
from assent_tx.sqlalchemy import AsyncSQLAlchemy, SQLAlchemy

ORDER = "INSERT INTO note VALUES ('order')"
PAY = "INSERT INTO note VALUES ('paid')"
SAVE, UNDO = "SAVEPOINT s", "ROLLBACK TO s"


@pytest.fixture
def join(endpoints, till):
    """Runs a statement in a called service."""

    def run(headers, statement=PAY, locks=("notes",)):
        thread.submit(called.join, headers, lambda db: db.execute(text(statement)), locks=locks).result()

    engine = create_engine(till)
    with Client(endpoints, own=SQLAlchemy(engine, service="till")) as called, ThreadPoolExecutor(1) as thread:
        yield run
    engine.dispose()


@pytest.fixture(params=["SQLAlchemy", "driver", "Django", "psycopg", "asyncpg"])
def perform(request, client, database, django_database, endpoints, join):
    """Stores an order, and then runs statements and calls, which have the names below."""

    def fail(headers):
        with pytest.raises(DBAPIError, match="division by zero"):
            join(headers, "SELECT 1/0")

    calls = {
        "pay": join,
        "pay without keys": lambda headers: join(headers, locks=()),
        "read": lambda headers: join(headers, "SELECT 1", [shared("notes")]),
        "fail": fail,
        "nothing": lambda _: None,
    }

    def execute(tx, statement):
        if request.param == "Django":
            django_execute(statement)
        elif request.param == "driver":
            with tx.db.connection().connection.driver_connection.cursor() as cursor:
                cursor.execute(statement)
        else:
            tx.db.execute(text(statement))

    def work(tx, program):
        for step in program:
            calls[step](tx.headers()) if step in calls else execute(tx, step)

    async def async_work(tx, program):
        for step in program:
            await (asyncio.to_thread(calls[step], tx.headers()) if step in calls else tx.db.execute(text(step)))

    async def run_async(program):
        engine = create_async_engine(driver_url(database, request.param))
        try:
            async with AsyncClient(endpoints, own=AsyncSQLAlchemy(engine, service="shop-db")) as caller:
                await caller.run(lambda tx: async_work(tx, program), **LONG)
        finally:
            await engine.dispose()

    def run(*program):
        if request.param in ("psycopg", "asyncpg"):
            asyncio.run(run_async([ORDER, *program]))
        elif request.param == "Django":
            with Client(endpoints, own=Django(service="shop-db")) as caller:
                caller.run(lambda tx: work(tx, [ORDER, *program]), **LONG)
        else:
            client.run(lambda tx: work(tx, [ORDER, *program]), **LONG)

    return run


def test_a_rollback_past_a_write_fails_the_transaction(perform, stored):
    for program in [SAVE, "pay", UNDO], [SAVE, "pay without keys", UNDO, "nothing", "SELECT 1"]:
        with pytest.raises(UsageError, match=r"^STEP_ROLLED_BACK"):
            perform(*program)
        assert stored() == NOTHING


@pytest.mark.parametrize(
    ("program", "paid"),
    [
        (["pay", SAVE, "nothing", UNDO], ["paid"]),
        ([SAVE, "fail", UNDO, "pay"], ["paid"]),
        ([SAVE, "pay", "RELEASE s"], ["paid"]),
        ([SAVE, "read", UNDO], []),
    ],
)
def test_other_calls_commit(program, paid, perform, stored):
    perform(*program)
    assert stored() == (["order"], paid)


def test_a_call_counts_in_a_block_whose_savepoint_is_not_sent_yet(client, join, stored):
    def work(tx):
        with suppress(KeyError), tx.db.begin_nested():
            join(tx.headers())
            raise KeyError

    with pytest.raises(UsageError, match=r"^STEP_ROLLED_BACK"):
        client.run(work, **LONG)
    assert stored() == NOTHING


@pytest.mark.parametrize("end", [UNDO, "RELEASE s"])
def test_a_call_during_a_stream_counts_before_the_next_statement(end, database, endpoints, join, stored):
    def work(tx):
        tx.db.execute(text(SAVE))
        for _ in tx.db.connection().connection.driver_connection.cursor().stream("SELECT 1"):
            join(tx.headers())
        tx.db.execute(text(end))
        tx.db.execute(text(ORDER))

    engine = create_engine(driver_url(database, "psycopg"))
    with Client(endpoints, own=SQLAlchemy(engine, service="shop-db")) as client:
        if end == UNDO:
            with pytest.raises(UsageError, match=r"^STEP_ROLLED_BACK"):
                client.run(work, **LONG)
        else:
            client.run(work, **LONG)
    engine.dispose()
    assert stored() == (NOTHING if end == UNDO else BOTH)


def test_threads_call_beside_statements(endpoints, django_database, join, stored):
    def work(tx):
        with ThreadPoolExecutor(4) as threads:
            calls = [threads.submit(tx.headers) for _ in range(20)]
            while not all(call.done() for call in calls):
                assert django_execute("SELECT 7") == [7]
        join(calls[0].result())
        django_execute(SAVE)
        django_execute(UNDO)
        django_insert("order")

    with Client(endpoints, own=Django(service="shop-db")) as client:
        client.run(work, **LONG)
    assert stored() == BOTH


@pytest.mark.parametrize("write", ["step", "lock", "call"])
def test_a_join_with_shared_keys_reports_its_other_writes(write, client, endpoints, join):
    def work(tx):
        if write == "step":
            tx.defer("till", {"op": "add", "text": "paid"})
        elif write == "lock":
            tx.lock("shop-db", "notes")
        else:
            join(tx.headers())

    def call(tx):
        client.join_tx({**tx.headers(), "assent-call": "first, second"}, work, locks=[shared("notes")])
        held = {"service": "shop-db", "key": "unused", "mode": "shared"}
        free.extend(block(tx._attempt.claim_call(token, held)) for token in ("first", "second", "third"))
        raise KeyError

    free = []
    with Client(endpoints) as caller, pytest.raises(KeyError):
        caller.run(call, **LONG)
    assert free == [False, False, True]


def test_a_write_under_shared_keys_is_seen_after_the_flush(client, endpoints, stored):
    def call(tx):
        client.join(
            {**tx.headers(), "assent-call": "first"}, lambda db: db.add(Note(text="order")), locks=[shared("notes")]
        )
        assert not block(tx._attempt.claim_call("first", {"service": "shop-db", "key": "unused", "mode": "shared"}))

    with Client(endpoints) as caller:
        caller.run(call, **LONG)
    assert stored() == (["order"], [])


def test_a_join_with_shared_keys_that_ignores_an_error_is_told_so(client, endpoints):
    def work(db):
        with suppress(DBAPIError):
            db.execute(text("SELECT 1/0"))

    def call(tx):
        client.join({**tx.headers(), "assent-call": "first"}, work, locks=[shared("notes")])

    with Client(endpoints) as caller, pytest.raises(UsageError, match="ignored an error"):
        caller.run(call, **LONG)


@pytest.mark.parametrize("writes", [True, False])
def test_a_failed_join_can_be_retried_unless_its_call_has_written(writes, client, endpoints, join, stored):
    def fail(tx):
        if writes:
            join(tx.headers())
        else:
            join(tx.headers(), "SELECT 1", [shared("notes")])
        raise KeyError

    def call(tx):
        with pytest.raises(KeyError):
            client.join_tx(tx.headers(), fail, locks=["notes"])
        client.join(tx.headers(), lambda db: db.execute(text(ORDER)), locks=["notes"])

    with Client(endpoints) as caller, pytest.raises(Aborted) if writes else nullcontext():
        caller.run(call, **LONG)
    assert stored() == (NOTHING if writes else (["order"], []))
