"""A local commit covers one database, so it rejects work that would commit in another."""

import asyncio
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from typing import Any

import pytest
from local_commits import BOTH, LONG, NOTHING, Note, Stored, django_insert, pay
from sqlalchemy import Engine, create_engine, event, func, insert, select, text
from sqlalchemy.exc import DBAPIError
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column
from support import driver_url, query, temporary_database

from assent_tx import AsyncClient, Client, UsageError
from assent_tx._local_commit import LocalCommit
from assent_tx.sqlalchemy import async_commit, async_reserve_first, commit, reserve_first
from assent_tx.testing import Recorder

type Work = Callable[[Session], object]
type Place = Callable[[Work], None]

REJECTED = "has written to another bind"


class Base(DeclarativeBase): ...


class Entry(Base):
    __tablename__ = "entry"
    id: Mapped[int] = mapped_column(primary_key=True)


def in_ledger(statement: str) -> Work:
    return lambda session: session.execute(text(statement), bind_arguments={"mapper": Entry})


WRITES: dict[str, Work] = {
    "orm": lambda session: session.add(Entry(id=1)),
    "core": lambda session: session.execute(insert(Entry).values(id=1).returning(Entry.id)).all(),
    "text": in_ledger("INSERT INTO entry VALUES (1)"),
    "hidden": in_ledger("WITH e AS (INSERT INTO entry VALUES (1) RETURNING id) SELECT * FROM e"),
    "numbered": in_ledger("WITH e AS (INSERT INTO entry VALUES (nextval('numbers')) RETURNING id) SELECT * FROM e"),
    "restart": in_ledger("ALTER SEQUENCE numbers RESTART"),
    "message": in_ledger("SELECT pg_logical_emit_message(true, 'outbox', 'order 1')"),
}


def count_entries(session: Session) -> int | None:
    return session.scalar(select(func.count(Entry.id)))


@pytest.fixture(scope="module")
def ledger_url() -> Iterator[str]:
    with temporary_database() as url:
        query(url, "CREATE TABLE entry (id int PRIMARY KEY)")
        query(url, "CREATE SEQUENCE numbers")
        yield url


@pytest.fixture
def ledger(ledger_url: str) -> Iterator[Engine]:
    query(ledger_url, "DELETE FROM entry")
    engine = create_engine(ledger_url)
    yield engine
    engine.dispose()


@pytest.fixture(params=["commit", "reserve_first", "async_commit", "async_reserve_first"])
def place(request: Any, client: Client[Any], endpoints: list[str], engine: Engine, ledger: Engine) -> Place:
    """Stores an order, does some work in the same session, and pays."""

    def order(session: Session, work: Work) -> None:
        session.add(Note(text="order"))
        work(session)

    def blocking(work: Work) -> None:
        with Session(engine, binds={Entry: ledger}) as session:
            if request.param == "commit":
                order(session, work)
                commit(client, session, "shop-db", [pay()], **LONG)
            else:
                with reserve_first(client, session, "shop-db", [pay()], **LONG):
                    order(session, work)

    async def awaiting(work: Work) -> None:
        urls = [request.getfixturevalue(name) for name in ("database", "ledger_url")]
        shop, other = (create_async_engine(driver_url(url, "asyncpg")) for url in urls)
        try:
            async with AsyncClient(endpoints) as assent, AsyncSession(shop, binds={Entry: other}) as session:
                if request.param == "async_commit":
                    await session.run_sync(order, work)
                    await async_commit(assent, session, "shop-db", [pay()], **LONG)
                else:
                    async with async_reserve_first(assent, session, "shop-db", [pay()], **LONG):
                        await session.run_sync(order, work)
        finally:
            await shop.dispose()
            await other.dispose()

    return (lambda work: asyncio.run(awaiting(work))) if request.param.startswith("async") else blocking


@pytest.mark.parametrize("write", WRITES)
def test_a_write_to_another_bind_is_rejected(place: Place, write: str, stored: Stored, ledger_url: str) -> None:
    with pytest.raises(UsageError, match=REJECTED):
        place(WRITES[write])
    assert (stored(), query(ledger_url, "SELECT id FROM entry")) == (NOTHING, [])


@pytest.mark.parametrize("write", ["orm", "core", "text"])
def test_the_rejection_precedes_the_submission_with_any_dialect(
    write: str, client: Client[Any], engine: Engine, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(LocalCommit, "_submit", lambda *_: pytest.fail("it was submitted"))
    with create_engine("sqlite://").connect() as other, Session(engine, binds={Entry: other}) as session:
        with other.begin():
            other.exec_driver_sql("CREATE TABLE entry (id int)")
        WRITES[write](session)
        with pytest.raises(UsageError, match=REJECTED):
            commit(client, session, "shop-db", [pay()], **LONG)
        assert count_entries(session) == 0
    other.engine.dispose()


def test_a_callback_cannot_write_to_another_bind(
    client: Client[Any], engine: Engine, ledger: Engine, stored: Stored
) -> None:
    with Session(engine, binds={Entry: ledger}) as session:
        session.add(Note(text="order"))
        with pytest.raises(UsageError, match=REJECTED):
            commit(client, session, "shop-db", [pay()], before_commit=lambda _: session.add(Entry(id=1)), **LONG)
        assert (stored(), count_entries(session)) == (NOTHING, 0)


@pytest.mark.parametrize("read", ["SET TRANSACTION READ ONLY", "SELECT * FROM entry", "SELECT 1 / 0"])
def test_another_bind_may_be_read(place: Place, read: str, stored: Stored) -> None:
    def work(session: Session) -> None:
        with suppress(DBAPIError):  # as before a fallback from a replica to its primary
            in_ledger(read)(session)

    place(work)
    assert stored() == BOTH


def test_another_bind_may_draw_from_a_sequence(place: Place, stored: Stored, ledger_url: str) -> None:
    query(ledger_url, "ALTER SEQUENCE numbers RESTART")  # the next value takes a transaction id, as every 33rd does

    def work(session: Session) -> None:
        in_ledger("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE")(session)  # at which a read takes a further lock
        in_ledger("SELECT nextval('numbers'), count(*) FROM entry")(session)

    place(work)
    assert stored() == BOTH


def test_a_failed_commit_of_another_bind_rolls_everything_back(place: Place, stored: Stored) -> None:
    commits = []

    def work(session: Session) -> None:
        event.listen(session.connection(), "commit", commits.append)
        in_ledger("DECLARE fails CURSOR WITH HOLD FOR SELECT 1 / (random() * 0)::int")(session)  # COMMIT runs it

    with pytest.raises(DBAPIError, match="division by zero"):
        place(work)
    assert (stored(), commits) == (NOTHING, [])


@pytest.mark.parametrize("twophase", [False, True])
def test_a_session_returns_the_connection_of_another_bind(
    twophase: bool, client: Client[Any], engine: Engine, ledger: Any, stored: Stored
) -> None:
    with Session(engine, binds={Entry: ledger}, twophase=twophase) as session:
        assert count_entries(session) == 0
        session.add(Note(text="order"))
        commit(client, session, "shop-db", [pay()], **LONG)
        assert (stored(), ledger.pool.checkedout(), count_entries(session)) == (BOTH, 0, 0)


def test_without_a_submission_all_binds_commit(
    client: Client[Any], engine: Engine, ledger: Engine, stored: Stored
) -> None:
    with Session(engine, binds={Entry: ledger}) as session:
        session.add_all([Note(text="order"), Entry(id=1)])
        assert commit(client, session, "shop-db") is None
        assert (stored(), count_entries(session)) == ((["order"], []), 1)


def test_a_recorder_rejects_the_write_but_not_the_fixtures_of_a_test(engine: Engine, ledger: Engine) -> None:
    with Session(engine, binds={Entry: ledger}) as session, pytest.raises(UsageError, match=REJECTED):
        _ = session.add(Entry(id=1)), commit(Recorder(), session, "shop-db", [pay()])
    with ledger.connect() as joined:
        joined.execute(insert(Entry).values(id=1))
        with Session(engine, binds={Entry: joined}, join_transaction_mode="create_savepoint") as session:
            assert count_entries(session) == 1
            assert commit(Recorder(), session, "shop-db", [pay()]).committed


@pytest.mark.usefixtures("django_database")
@pytest.mark.parametrize("outer", ["atomic", "reserve_first"])
@pytest.mark.parametrize("inner", ["atomic", "reserve_first"])
def test_a_block_cannot_begin_inside_one_for_another_alias(
    outer: str, inner: str, client: Client[Any], stored: Stored
) -> None:
    from django.db import connections

    from assent_tx import django

    def block(kind: str, using: str) -> Any:
        if kind == "atomic":
            return django.atomic(client, "shop-db", using=using, **LONG)
        return django.reserve_first(client, "shop-db", [pay(using)], using=using, **LONG)

    rejected = pytest.raises(UsageError, match=r"cannot begin inside .* would commit by itself")
    with closing(connections["second"]), rejected, block(outer, "default"), block(inner, "second"):
        django_insert("inner", using="second")
    assert stored() == NOTHING


@pytest.mark.usefixtures("django_database")
def test_another_alias_stays_usable_for_plain_writes_threads_and_hooks(client: Client[Any], stored: Stored) -> None:
    from django.db import connections, transaction

    from assent_tx.django import atomic

    def separately(note: str) -> None:
        with closing(connections["second"]), atomic(client, "shop-db", using="second"):
            django_insert(note, using="second")

    with atomic(client, "shop-db", **LONG) as submission, ThreadPoolExecutor() as threads:
        django_insert("order")
        django_insert("plain", using="second")
        threads.submit(separately, "thread").result()
        transaction.on_commit(lambda: separately("hook"))
        submission.add(pay())
    assert stored() == (["hook", "order", "plain", "thread"], ["paid"])
