"""What an own branch sends, with each driver: its begin, its entry, and the script that prepares it."""

import asyncio
import contextvars
import json
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from types import SimpleNamespace
from typing import Any

import pytest
from sqlalchemy import Engine, create_engine, event, text
from sqlalchemy.ext.asyncio import create_async_engine
from support import driver_url, eventually, query

from assent_tx import Aborted, AlreadyJoined, AsyncClient, Client, Rejected, Replayed, UsageError, _own, _tx
from assent_tx._database import server_error
from assent_tx.sqlalchemy import AsyncSQLAlchemy, SQLAlchemy

LONG: Any = {"timeout": 600, "idle_timeout": 600}
WRITE = "INSERT INTO note VALUES ('a')"
Notes = Callable[[], list[str]]


@dataclass
class Shop:
    """A client whose function runs statements, and ignores the errors of those that begin with `?`."""

    client: Any
    complete: Callable[[Any], Any]
    in_use: Callable[[], int]
    ids: list[str] = field(default_factory=list)

    def run(self, *statements: str, **options: Any) -> None:
        self.complete(self.client.run(self._work(statements), **LONG | options))

    def join(self, headers: dict[str, str], *statements: str) -> None:
        contextvars.Context().run(lambda: self.complete(self.client.join_tx(headers, self._work(statements))))

    def _work(self, statements: tuple[str, ...]) -> Callable[[Any], Any]:
        def execute(db: Any) -> None:
            for statement in statements:
                with suppress(Exception if statement[0] == "?" else ()):
                    sql = statement.lstrip("?")
                    db.cursor().execute(sql) if hasattr(db, "cursor") else db.execute(text(sql))

        def work(tx: Any) -> Any:
            self.ids.append(tx.id)
            return tx.db.run_sync(execute) if hasattr(tx.db, "run_sync") else execute(tx.db)

        return work


@pytest.fixture(params=["sqlalchemy", "django", "psycopg", "asyncpg"])
def shop(request: pytest.FixtureRequest, endpoints: list[str], database: str) -> Iterator[Shop]:
    pool: Any = {"pool_size": 1, "max_overflow": 0, "pool_timeout": 180}
    with ExitStack() as stack:
        if request.param == "django":
            request.getfixturevalue("django_database")
            from django.db import connection

            from assent_tx.django import Django

            client = stack.enter_context(Client(endpoints, own=Django(service="shop-db")))
            yield Shop(client, lambda result: result, lambda: int(connection.in_atomic_block))
        elif request.param == "sqlalchemy":
            engine: Any = create_engine(database, **pool)
            stack.callback(engine.dispose)
            client = stack.enter_context(Client(endpoints, own=SQLAlchemy(engine, service="shop-db")))
            yield Shop(client, lambda result: result, engine.pool.checkedout)
        else:
            eager = {"prepare_threshold": 0} if request.param == "psycopg" else {}  # would also prepare the script
            engine = create_async_engine(driver_url(database, request.param), connect_args=eager, **pool)
            loop = stack.enter_context(asyncio.Runner())
            stack.callback(lambda: loop.run(engine.dispose()))
            asynchronous = AsyncClient(endpoints, own=AsyncSQLAlchemy(engine, service="shop-db"))
            stack.callback(lambda: loop.run(asynchronous.aclose()))
            yield Shop(asynchronous, loop.run, engine.pool.checkedout)


@pytest.fixture
def caller(endpoints: list[str]) -> Iterator[Client[None]]:
    with Client[None](endpoints) as client:
        yield client


@pytest.fixture
def deferred(database: str) -> Iterator[None]:
    """Creates a table whose duplicates fail at the commit, and whose row 0 then sleeps."""
    query(
        database,
        """CREATE TABLE deferred (n int UNIQUE DEFERRABLE INITIALLY DEFERRED);
        CREATE FUNCTION nap() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(600); RETURN NULL; END';
        CREATE CONSTRAINT TRIGGER nap AFTER INSERT ON deferred INITIALLY DEFERRED
            FOR EACH ROW WHEN (NEW.n = 0) EXECUTE FUNCTION nap()""",
    )
    yield
    query(database, "DROP TABLE deferred; DROP FUNCTION nap")


def record_requests(client: Any, monkeypatch: pytest.MonkeyPatch) -> list[tuple[str, Any]]:
    """Collect the route and the body of each request that changes a transaction."""

    def record(request: Any) -> Any:
        if request.content:
            requests.append((request.url.path.rpartition("/")[2], json.loads(request.content)))
        return send(request)

    requests: list[tuple[str, Any]] = []
    send = client._io.send
    monkeypatch.setattr(client._io, "send", record)
    return requests


def test_one_statement_follows_the_work(client: Client[Any], engine: Engine, notes: Notes) -> None:
    def record(connection: Any, cursor: Any, statement: str, *_: Any) -> None:
        statements.append(statement)

    statements: list[str] = []
    event.listen(engine, "before_cursor_execute", record)
    try:
        client.run(lambda tx: tx.db.execute(text(WRITE)))
    finally:
        event.remove(engine, "before_cursor_execute", record)
    entry, work, script = (statement for statement in statements if "SAVEPOINT" not in statement)
    assert ("begin_own" in entry, work, "PREPARE TRANSACTION" in script, notes()) == (True, WRITE, True, ["a"])


def test_work_that_changes_its_role_commits(shop: Shop, notes: Notes) -> None:
    shop.run(WRITE, "SET LOCAL ROLE pg_monitor", "SET LOCAL search_path = pg_catalog")
    assert notes() == ["a"]


@pytest.mark.parametrize(
    ("last", "state"),
    [("ROLLBACK", "AS002"), ("?SELECT 1/0", "25P02"), ("INSERT INTO deferred VALUES (1), (1)", "23505")],
)
@pytest.mark.usefixtures("deferred")
def test_a_join_whose_script_fails_can_be_repeated(
    last: str, state: str, shop: Shop, caller: Client[None], notes: Notes
) -> None:
    def work(tx: Any) -> None:
        with pytest.raises(Exception, match=r"ended|ignored|duplicate") as raised:
            shop.join(tx.headers(), WRITE, last)
        assert server_error(raised.value)[0] == state
        assert type(raised.value).__module__.startswith(("assent_tx", "sqlalchemy.exc", "django.db"))
        shop.join(tx.headers(), WRITE)

    caller.run(work, **LONG)
    assert notes() == ["a"]


def test_a_second_join_is_refused(shop: Shop, caller: Client[None], notes: Notes) -> None:
    def work(tx: Any) -> None:
        shop.join(tx.headers(), WRITE)
        shop.join(tx.headers())

    with pytest.raises(AlreadyJoined, match="shop-db has already joined"):
        caller.run(work, **LONG)
    assert notes() == []


@pytest.mark.usefixtures("deferred")
def test_an_abort_cancels_a_deferred_trigger(
    shop: Shop, caller: Client[None], database: str, notes: Notes, monkeypatch: pytest.MonkeyPatch
) -> None:
    def abort() -> None:
        sleeping = "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND datname = current_database()"
        eventually(lambda: query(database, sleeping))
        caller.rollback(shop.ids[0], deadline=120)

    monkeypatch.setattr(_tx, "_CHECK_INTERVAL", 0.05)
    threading.Thread(target=abort, daemon=True).start()
    with pytest.raises(Aborted, match="CLIENT_ROLLBACK"):
        shop.run(WRITE, "INSERT INTO deferred VALUES (0)")
    eventually(lambda: caller.get(shop.ids[0]).state == "aborted")
    assert notes() == []


def test_old_functions_are_named(shop: Shop, database: str) -> None:
    query(database, "ALTER FUNCTION assent_v1.begin_own RENAME TO absent")
    try:
        with pytest.raises(UsageError, match="upgrade and restart the database's agent"):
            shop.run(WRITE)
    finally:
        query(database, "ALTER FUNCTION assent_v1.absent RENAME TO begin_own")


def test_a_named_branch_needs_no_step(shop: Shop, notes: Notes, monkeypatch: pytest.MonkeyPatch) -> None:
    requests = record_requests(shop.client, monkeypatch)
    shop.run(WRITE, locks="a", lock_at_begin=True, wait="decided")
    own = {"service": "shop-db", "when": "own", "locks": [{"key": "a", "mode": "exclusive"}]}
    assert {route for route, _ in requests} == {"transactions:begin", "commit"}  # a slow one is repeated
    assert (requests[0][1]["operations"], notes(), shop.in_use()) == ([own], ["a"], 0)


def test_a_named_branch_that_does_not_begin_returns_its_connection(shop: Shop, notes: Notes) -> None:
    named = {"lock_at_begin": True, "idempotency_key": str(uuid.uuid4())}
    with pytest.raises(Rejected, match="INVALID_KEY"):
        shop.run(WRITE, locks="", **named)
    assert shop.in_use() == 0
    shop.run(WRITE, **named)
    with pytest.raises(Replayed):
        shop.run(WRITE, **named)
    assert (shop.in_use(), len(shop.ids)) == (0, 1)
    shop.run(lock_at_begin=True)  # so the place in the pool is free too
    assert notes() == ["a"]


@pytest.mark.parametrize(("limit", "error"), [("timeout", Aborted), ("deadline", Rejected)])
def test_a_named_branch_gives_up_on_its_key(limit: str, error: Any, shop: Shop, caller: Client[None]) -> None:
    def hold(tx: Any) -> None:
        tx.lock("shop-db", "a")
        with pytest.raises(error, match=r"TIMEOUT|UNAVAILABLE"):
            contextvars.Context().run(shop.run, locks="a", lock_at_begin=True, tries=1, **{limit: 0.3})

    shop.run()  # opens the connection, which the short limit might not allow for
    caller.run(hold, **LONG)
    assert (shop.in_use(), len(shop.ids)) == (0, 1)
    shop.run(locks="a", lock_at_begin=True)


def test_a_named_branch_takes_its_connection_before_it_begins(
    endpoints: list[str], database: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    engine = create_engine(database, pool_size=1, max_overflow=0, pool_timeout=180)
    with Client(endpoints, own=SQLAlchemy(engine, service="shop-db")) as client:
        requests = record_requests(client, monkeypatch)
        with engine.connect(), pytest.raises(TimeoutError, match="no connection"):
            client.run(print, lock_at_begin=True, timeout=0.05)
        assert requests == []
        client.run(lambda _: None, lock_at_begin=True, **LONG)
    engine.dispose()


def test_a_stored_ticket_loses_the_time_that_has_passed(client: Client[Any], monkeypatch: pytest.MonkeyPatch) -> None:
    def connect_slowly(*arguments: Any) -> Any:
        clock.late += 100
        return connect(*arguments)

    def limit(tx: Any) -> Any:
        return tx.db.scalar(text("SELECT setting::int FROM pg_settings WHERE name = 'lock_timeout'"))

    connect = _own.OwnBranch.connect
    clock = SimpleNamespace(late=0, time=time.time, monotonic=lambda: time.monotonic() + clock.late)
    monkeypatch.setattr(_tx, "time", clock)
    monkeypatch.setattr(_own.OwnBranch, "connect", connect_slowly)
    assert 300_000 < client.run(limit, lock_at_begin=True, **LONG) <= (600 - 100) * 1000


def test_only_an_own_branch_can_be_named(caller: Client[None]) -> None:
    with pytest.raises(UsageError, match="without own="):
        caller.run(print, lock_at_begin=True)
