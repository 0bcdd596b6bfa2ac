"""SQLAlchemy's programs behave in each way as in `with Session.begin()`."""

import asyncio
from contextlib import suppress

import pytest
from differential import (
    ADDING,
    BRANCHES,
    HANDLERS,
    STATE,
    UNDECIDED,
    WHOLE,
    Abort,
    Differs,
    Table,
    common_programs,
    in_join,
    in_own_branch,
    refused,
    savepoint_programs,
)
from local_commits import LONG, Note, pay
from sqlalchemy import create_engine, event, inspect, text
from sqlalchemy.exc import IntegrityError
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import sessionmaker
from sqlalchemy.util import await_only
from support import driver_url

from assent_tx import AsyncClient, Client
from assent_tx.sqlalchemy import (
    AsyncSQLAlchemy,
    SQLAlchemy,
    add,
    async_commit,
    async_reserve_first,
    commit,
    reserve_first,
)


class SyncTable(Table):
    def start(self, name, url):
        engine = create_engine(url, pool_use_lifo=True)  # so that `state` gets the program's connection
        self.callback(engine.dispose)
        self._maker = sessionmaker(engine)
        self._client = self.enter_context(Client(self.endpoints, own=SQLAlchemy(self._maker, service="shop-db")))
        self.serve(name, SQLAlchemy(self._maker))
        return self

    def execute(self, db, statement):
        result = db.execute(text(statement))
        return result.all() if result.returns_rows else None

    def state(self):
        with self._maker.begin() as session:
            return self._take_state(session)

    def _take_state(self, session):
        assert session.bind.pool.checkedout() == 0
        (state,) = self.execute(session, STATE)
        self.execute(session, "RESET ALL")
        return tuple(state)

    def plain(self, run):
        with self._maker.begin() as session:
            run(session)
            if run.aborts:
                raise Abort

    def local_commit(self, run):
        with self._maker() as session:
            run(session, lambda operation: add(session, operation))
            commit(self._client, session, "shop-db", [run.last_operation()], **LONG)

    def reserve_first(self, run):
        with self._maker() as session, reserve_first(self._client, session, "shop-db", [pay()], **LONG):
            run(session)
            if run.aborts:
                raise Abort

    def own_branch(self, run):
        in_own_branch(self._client, run)

    def join(self, run):
        in_join(self.caller, self._client, run)


def in_loop(method):
    return lambda self, *arguments: self._loop.run(method(self, *arguments))


class AsyncTable(SyncTable):
    def start(self, name, url):
        self._loop = self.enter_context(asyncio.Runner())
        engine = create_async_engine(url, pool_use_lifo=True)
        self._maker = async_sessionmaker(engine)
        self._client = AsyncClient(self.endpoints, own=AsyncSQLAlchemy(self._maker, service="shop-db"))
        self._async_caller = AsyncClient(self.endpoints)
        for close in engine.dispose, self._client.aclose, self._async_caller.aclose:
            self.callback(lambda close=close: self._loop.run(close()))
        self.serve(name, AsyncSQLAlchemy(async_sessionmaker(create_async_engine(url))))  # it has a loop of its own
        return self

    @in_loop
    async def state(self):
        async with self._maker.begin() as session:
            return await session.run_sync(self._take_state)

    @in_loop
    async def plain(self, run):
        async with self._maker() as session, session.begin():
            await session.run_sync(run)
            if run.aborts:
                raise Abort

    @in_loop
    async def local_commit(self, run):
        async with self._maker() as session:
            await session.run_sync(run, lambda operation: add(session.sync_session, operation))
            await async_commit(self._client, session, "shop-db", [run.last_operation()], **LONG)

    @in_loop
    async def reserve_first(self, run):
        async with self._maker() as session, async_reserve_first(self._client, session, "shop-db", [pay()], **LONG):
            await session.run_sync(run)
            if run.aborts:
                raise Abort

    async def _work(self, tx, run):
        await tx.db.run_sync(run, lambda operation: await_only(tx.do(operation)))

    @in_loop
    async def own_branch(self, run):
        async def work(tx):
            await self._work(tx, run)
            await tx.do(run.last_operation())

        await self._client.run(work, **LONG)

    @in_loop
    async def join(self, run):
        async def call(tx):
            await self._client.join_tx(tx.headers(), lambda joined: self._work(joined, run))
            await tx.do(run.last_operation())

        await self._async_caller.run(call, **LONG)


program = common_programs()
savepoint_programs(program, lambda run: run.db.begin_nested())


def order(run):
    run.db.add(note := Note(text="order"))
    return note


def listen(run, *names):
    for name in names:
        event.listen(run.db, name, lambda *_, name=name: run.note(name))


def note_end(run):
    event.listen(run.db, "after_transaction_end", lambda _, transaction: transaction.parent or run.note("end"))


def count_pending(run):
    event.listen(run.db, "before_commit", lambda db: db.add(Note(text=f"{len(db.new)} new")))


@program()
def before_commit_sees_changes(run):
    order(run)
    count_pending(run)


@program(Differs(("local commit",), {"data": ["0 new", "order", "paid extra"]}), ways=ADDING)
def before_commit_after_an_addition(run):
    run.db.connection()
    with run.db.no_autoflush:
        order(run)
        run.pay("extra")
    count_pending(run)


@program()
def before_commit_raises(run):
    order(run)
    event.listen(run.db, "before_commit", lambda _: 1 / 0)


ROLLBACK = ["after_rollback", "end", "after_soft_rollback"]


@program(refused(UNDECIDED, events=ROLLBACK))
def listeners_follow_the_outcome(run):
    order(run)
    run.db.flush()
    listen(run, "after_commit", "after_rollback", "after_soft_rollback")
    note_end(run)


@program(Differs(UNDECIDED, {"events": ["end"]}, {"events": ["end"]}))
def only_rollback_listeners(run):
    order(run)
    run.db.flush()
    listen(run, "after_rollback")
    note_end(run)


@program()
def failed_flush_rolls_back_once(run):
    run.write("order")
    order(run)
    listen(run, "after_rollback")


@program(refused(UNDECIDED, events=[]))
def after_commit_finds_its_transaction(run):
    note = order(run)
    jobs = {run.db.get_transaction(): "mail"}
    event.listen(run.db, "after_commit", lambda db: run.note(f"{jobs.get(db.get_transaction())} {note in db}"))


# The caller must not mistake a listener's exception for an abort, so it is logged.
LOGGED = {"error": None, "log": ["ZeroDivisionError"]}


@program(refused(UNDECIDED), Differs(("local commit", "reserve first", "own branch", "action", "undo"), LOGGED))
def after_commit_raises(run):
    order(run)
    event.listen(run.db, "after_commit", lambda _: 1 / 0)
    listen(run, "after_commit")


# The objects of a branch stay readable, and cannot be added again.
@program(Differs(BRANCHES + HANDLERS, abort={"events": ["detached"]}))
def object_afterwards(run):
    note = order(run)
    run.db.flush()
    run.afterwards.append(lambda: run.note("detached" if inspect(note).detached else "transient"))


@program()
def failed_savepoint(run):
    run.write("order")
    with suppress(IntegrityError), run.db.begin_nested():
        order(run)
    with run.db.begin_nested():
        run.db.add(Note(text="kept"))


@program(refused(BRANCHES), ways=ADDING)
def payment_before_a_failed_flush(run):
    run.write("order")
    with suppress(IntegrityError), run.db.begin_nested():
        run.pay("extra")
        order(run)


@program()
def tenant_by_connection(run):
    run.db.connection(execution_options={"schema_translate_map": {None: "tenant"}})
    order(run)


@program()
def tenant_by_listener(run):
    statement = "SET LOCAL search_path = tenant, public"
    event.listen(run.db, "after_begin", lambda _, __, connection: connection.exec_driver_sql(statement))
    order(run)


# A branch has run a query before the program begins.
@program(Differs(BRANCHES + HANDLERS, {"error": "InvalidRequestError", "data": []}, {"error": "InvalidRequestError"}))
def isolation_by_connection(run):
    run.db.connection(execution_options={"isolation_level": "SERIALIZABLE"})
    run.write("order")
    run.write(run.sql("SHOW transaction_isolation")[0][0])


DRIVERS = [(SyncTable, "psycopg"), (AsyncTable, "asyncpg")] + [(AsyncTable, "psycopg")] * WHOLE


@pytest.fixture(scope="module", params=DRIVERS, ids=lambda each: f"{each[0].__name__}-{each[1]}")
def table(request, database, till, endpoints):
    table_class, driver = request.param
    with table_class(database, till, endpoints) as table:
        yield table.start(f"{table_class.__name__.lower()}-{driver}", driver_url(database, driver))


@pytest.mark.parametrize("name", program)
def test_sqlalchemy(name, table):
    table.check(program[name])
