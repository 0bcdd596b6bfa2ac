"""The application's own sessionmakers, binds and migrations."""

import asyncio
import threading
from contextlib import ExitStack

import pytest
from alembic.autogenerate import compare_metadata
from alembic.migration import MigrationContext
from local_commits import BOTH, LONG, pay
from sqlalchemy import MetaData, create_engine, event, exc, insert, select, text
from sqlalchemy.ext.asyncio import AsyncSession, async_sessionmaker, create_async_engine
from sqlalchemy.orm import Session, sessionmaker
from support import free_ports
from test_client import Note

from assent_tx import AsyncClient, Client, Operation, Participant, UsageError
from assent_tx.alembic import include_name
from assent_tx.sqlalchemy import AsyncSQLAlchemy, SQLAlchemy, add, commit, reserve_first


@pytest.fixture
def run(endpoints):
    def run(bind, work, **options):
        with Client(endpoints, own=SQLAlchemy(bind, service="shop-db", **options)) as client:
            return client.run(lambda tx: work(tx.db))

    return run


def audited(maker):
    event.listen(maker, "before_commit", lambda session: session.add(Note(text=session.info["user"])))
    return maker


def test_a_sessionmaker_keeps_its_listeners_and_options(run, engine, notes):
    assert run(audited(sessionmaker(engine, info={"user": "a"}, autoflush=False)), lambda db: db.autoflush) is False
    assert notes() == ["a"]


def test_an_async_sessionmaker_keeps_its_listeners_and_class(database, endpoints, notes):
    class Custom(AsyncSession):
        async def write(self, note):
            await self.execute(insert(Note).values(text=note))

    async def main():
        engine = create_async_engine(database.replace("postgresql:", "postgresql+psycopg:"))
        options = {"class_": Custom, "info": {"user": "a"}, "binds": {Note: engine}}
        maker = async_sessionmaker(engine, sync_session_class=audited(sessionmaker()), **options)
        async with AsyncClient(endpoints, own=AsyncSQLAlchemy(maker, service="shop-db")) as client:
            await client.run(lambda tx: tx.db.write("b"))
        await engine.dispose()

    asyncio.run(main())
    assert notes() == ["a", "b"]


def test_another_bind_is_an_error(run, engine, database, notes):
    shard = create_engine(database)
    for other in shard, engine.execution_options(schema_translate_map={None: "tenant"}):
        for work in (
            lambda db: db.add(Note(text="a")),
            lambda db: db.execute(insert(Note).values(text="a")),
            lambda db: db.get(Note, "a"),
            lambda db: db.connection(bind_arguments={"bind": shard}),
        ):
            with pytest.raises(UsageError, match="another bind"):
                run(sessionmaker(engine, binds={Note: other}), work)
    shard.dispose()
    assert notes() == []


def test_an_ignored_bind_runs_in_the_branch(run, engine, database, notes):
    sessions = sessionmaker(engine, binds={Note: create_engine(database)})
    run(sessions, lambda db: db.add(Note(text="a")), ignore_binds=True)
    assert notes() == ["a"]


def test_a_read_for_a_replica_sees_the_branch(run, engine, database, notes):
    class Routing(Session):
        def get_bind(self, *_, **__):
            return engine if self._flushing else create_engine(database)

    assert run(engine, lambda db: db.add(Note(text="a")) or db.scalar(select(Note.text)), session_class=Routing) == "a"
    assert notes() == ["a"]


@pytest.mark.parametrize("way", ["commit", "add", "reserve_first"])
def test_a_local_commit_decides_on_the_writer(way, client, engine, database, stored):
    class Routing(Session):
        def get_bind(self, mapper=None, clause=None):
            return engine if self._flushing else replica

    replica = create_engine(database)
    with Routing() as session, ExitStack() as block:
        if way == "reserve_first":
            block.enter_context(reserve_first(client, session, "shop-db", [pay()], **LONG))
        session.add(Note(text="order"))
        if way == "add":
            add(session, pay())
        if way != "reserve_first":
            commit(client, session, "shop-db", [pay()] if way == "commit" else [], **LONG)
    replica.dispose()
    assert stored() == BOTH


def test_a_generator_of_operations_runs_after_the_flush(client, engine, stored):
    with Session(engine) as session:
        session.add(note := Note(text="order"))
        commit(client, session, "shop-db", (pay("unflushed" if n in session.new else "paid") for n in [note]), **LONG)
    assert stored() == BOTH


def test_the_first_parameter_of_a_session_need_not_be_its_bind(run, engine, notes):
    class OfExtension(Session):
        def __init__(self, db, **options):
            super().__init__(**options)

    run(sessionmaker(engine, class_=OfExtension, db=None), lambda db: db.add(Note(text="a")))
    assert notes() == ["a"]


def test_a_flush_listener_may_attach_a_row_that_it_has_inserted(run, engine, notes):
    def audit(session, *_):
        side = Session(session.connection(), join_transaction_mode="rollback_only")
        side.add(note := Note(text="audit"))
        side.flush()
        side.expunge(note)
        session.add(note)

    maker = sessionmaker(engine)
    event.listen(maker, "before_flush", audit, once=True)
    run(maker, lambda db: db.add(Note(text="a")))
    assert notes() == ["a", "audit"]


@pytest.mark.parametrize("listener", ["checkout", "engine_connect"])
def test_pool_listeners_run_in_the_callers_thread(listener, client, endpoints, database, stored):
    engine, threads = create_engine(database, pool_size=1, max_overflow=0, pool_timeout=180), []
    event.listen(engine, listener, lambda *_: threads.append(threading.current_thread()))
    with Session(engine) as session, reserve_first(client, session, "shop-db", [pay()], **LONG):
        session.add(Note(text="order"))
    held = engine.connect()
    with Client(endpoints, own=SQLAlchemy(engine, service="shop-db")) as own, pytest.MonkeyPatch.context() as patch:
        patch.setattr(engine.pool, "checkedout", lambda: held.close() or 1)  # the branch finds the pool exhausted
        own.run(lambda tx: None)
    assert (threads, engine.pool.checkedout(), stored()) == ([threading.current_thread()] * 3, 0, BOTH)
    engine.dispose()


def test_a_failed_checkout_with_listeners_raises_the_usual_error(client, engine, stored):
    down = create_engine(engine.url.set(port=free_ports(1)[0]))
    event.listen(down, "checkout", lambda *_: None)
    with pytest.raises(exc.OperationalError), reserve_first(client, Session(down), "shop-db", [pay()], **LONG):
        pytest.fail("the block has run")


def isolation(db):
    return db.scalar(text("SHOW transaction_isolation"))


def test_the_isolation_level_of_the_engine_is_not_lowered(run, engine, database):
    separate = create_engine(database, isolation_level="REPEATABLE READ")
    for bind in separate, engine.execution_options(isolation_level="REPEATABLE READ"):
        assert run(bind, isolation) == "repeatable read"
        asyncio.run(SQLAlchemy(bind).execute("VACUUM note"))  # needs autocommit, as COMMIT PREPARED does
    separate.dispose()


@pytest.mark.parametrize(
    ("of_engine", "of_copy", "of_adapter", "level"),
    [
        (None, None, None, "serializable"),
        (None, None, "READ COMMITTED", "read committed"),
        (None, "READ COMMITTED", None, "read committed"),
        ("READ COMMITTED", None, None, "read committed"),
        ("REPEATABLE READ", None, None, "repeatable read"),
        ("SERIALIZABLE", "READ COMMITTED", None, "read committed"),
        ("SERIALIZABLE", None, "READ COMMITTED", "read committed"),
        ("AUTOCOMMIT", None, None, "serializable"),
    ],
)
def test_a_branch_has_the_named_level_or_the_default(of_engine, of_copy, of_adapter, level, database, endpoints):
    engine, levels = create_engine(database, isolation_level=of_engine), []

    @event.listens_for(engine, "connect")  # it runs after the engine has read the default
    def raise_default(connection, _):
        connection.cursor().execute("SET default_transaction_isolation = serializable")
        connection.commit()

    bind = engine.execution_options(isolation_level=of_copy) if of_copy else engine
    adapter, address = SQLAlchemy(bind, service="shop-db", isolation_level=of_adapter), f"127.0.0.1:{free_ports(1)[0]}"
    service = Participant("strict", adapter, url=f"http://{address}", endpoints=endpoints)
    service.operation(name="look")(lambda db, payload: levels.append(isolation(db)))
    service.start(listen=address)
    with ExitStack() as cleanup, Client(endpoints, own=adapter) as client:
        cleanup.callback(engine.dispose)
        cleanup.callback(service.stop)
        service.wait_registered(120)
        for _ in range(2):
            levels.append(client.run(lambda tx: isolation(tx.db)))
            client.submit([Operation("strict", {})], timeout=600, wait="completed")
    assert levels == [level] * 4


def test_an_autocommit_engine_stays_one(run, database, notes):
    engine = create_engine(database, isolation_level="AUTOCOMMIT")
    assert run(engine, isolation) == "read committed"
    with engine.connect() as connection:
        connection.execute(insert(Note).values(text="a"))
    engine.dispose()
    assert notes() == ["a"]


@pytest.mark.usefixtures("endpoints")
def test_autogenerate_keeps_the_tables(engine):
    def dropped(**options):
        with engine.connect() as connection:
            changes = compare_metadata(MigrationContext.configure(connection, opts=options), MetaData())
        return [table.name for _, table in changes]

    without_plugin = ["alembic.autogenerate.*", "~alembic.autogenerate.assent_tx"]
    assert "assent_outcome" in dropped(autogenerate_plugins=without_plugin)
    assert dropped(autogenerate_plugins=without_plugin, include_name=include_name) == ["note"]
    assert dropped() == ["note"]
