"""The application's own sessionmakers, binds and migrations."""

import asyncio

import pytest
from alembic.autogenerate import compare_metadata
from alembic.migration import MigrationContext
from sqlalchemy import MetaData, __version__, create_engine, event, insert, select, text
from sqlalchemy.ext.asyncio import AsyncSession, async_sessionmaker, create_async_engine
from sqlalchemy.orm import Session, sessionmaker
from test_client import Note

from assent_tx import AsyncClient, Client, UsageError
from assent_tx.alembic import include_name
from assent_tx.sqlalchemy import AsyncSQLAlchemy, SQLAlchemy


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


def test_a_read_for_a_replica_sees_the_branch(run, engine, database, notes):
    class Routing(Session):
        def get_bind(self, *_, **__):
            return engine if self._flushing else create_engine(database)

    assert run(engine, lambda db: db.add(Note(text="a")) or db.scalar(select(Note.text)), session_class=Routing) == "a"
    assert notes() == ["a"]


def isolation(db):
    return db.scalar(text("SHOW transaction_isolation"))


def test_the_isolation_level_of_the_engine_is_not_lowered(run, engine, database):
    separate = create_engine(database, isolation_level="REPEATABLE READ")
    for bind in separate, engine.execution_options(isolation_level="REPEATABLE READ"):
        assert run(bind, isolation) == "repeatable read"
        asyncio.run(SQLAlchemy(bind).execute("VACUUM note"))  # needs autocommit, as COMMIT PREPARED does
    separate.dispose()


def test_an_autocommit_engine_stays_one(run, database, notes):
    engine = create_engine(database, isolation_level="AUTOCOMMIT")
    if __version__ == "2.0.0":
        with pytest.raises(UsageError, match="AUTOCOMMIT"):
            run(engine, isolation)
    else:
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
