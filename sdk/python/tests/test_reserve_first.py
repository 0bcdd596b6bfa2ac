"""reserve_first submits before it takes a connection. See also test_scenarios.py and test_slots.py."""

import asyncio
import contextvars
import sys
import threading
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from types import SimpleNamespace
from typing import Any

import pytest
from local_commits import BOTH, LONG, NOTHING, Note, Stored, django_execute, django_insert, guide_example, pay
from psycopg import ClientCursor, sql
from sqlalchemy import Engine, create_engine, event, select, text
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session, scoped_session, sessionmaker
from sqlalchemy.util import greenlet_spawn
from support import driver_url, eventually, query
from test_recorder import respond, run_test_case

from assent_tx import Aborted, AsyncClient, Client, Operation, Rejected, Replayed, Transaction, UsageError, _slots, _tx
from assent_tx._model import parse_duration
from assent_tx._tx import Attempt
from assent_tx.sqlalchemy import add, async_reserve_first, commit, reserve_first
from assent_tx.testing import Recorded, Recorder

type Execute = Callable[[str], object]
type Work = Callable[[Execute, Transaction], object]

POOL = 2
UNRELATED = Operation("maria", {"statements": [{"sql": "SELECT 1"}]})  # does not need the key that all payments lock


def order(execute: Execute, _: Transaction) -> None:
    execute("INSERT INTO note VALUES ('order')")


def never(*_: object) -> None:
    pytest.fail("the block has run")


@dataclass
class Shop:
    """One adapter, on a pool of two connections."""

    reserve: Callable[[Any, Work, list[Operation], dict[str, Any]], None]
    new_client: Callable[..., Any]
    take: Callable[[], Callable[[], object]]
    """Takes a connection, and returns the function that gives it back."""
    in_use: Callable[[], int]

    def place(self, work: Work = order, note: str = "paid", client: Any = None, **options: Any) -> None:
        self.reserve(client or self.new_client(), work, [pay(note)], LONG | options)

    @contextmanager
    def exhausted(self) -> Iterator[None]:
        with ExitStack() as taken:
            for _ in range(POOL):
                taken.callback(self.take())
            yield


@pytest.fixture(autouse=True)
def patience(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_tx, "_CANCELED_WAIT", 120)


@pytest.fixture
def new_client(endpoints: list[str]) -> Iterator[Callable[..., Client[Any]]]:
    with ExitStack() as clients:
        yield lambda **settings: clients.enter_context(Client(endpoints, **settings))


@pytest.fixture
def small(database: str) -> Iterator[Any]:
    engine = create_engine(database, pool_size=POOL, max_overflow=0, pool_timeout=180)
    yield engine
    engine.dispose()


@pytest.fixture
def with_sqlalchemy(small: Any, new_client: Callable[..., Any]) -> Shop:
    def reserve(client: Any, work: Work, operations: list[Operation], options: dict[str, Any]) -> None:
        session = Session(small)  # the call itself must return the connection
        with reserve_first(client, session, "shop-db", operations, **options) as transaction:
            work(lambda statement: session.execute(text(statement)), transaction)

    return Shop(reserve, new_client, lambda: small.connect().close, small.pool.checkedout)


@pytest.fixture
def with_asyncpg(database: str, endpoints: list[str]) -> Iterator[Shop]:
    engine: Any = create_async_engine(driver_url(database, "asyncpg"), pool_size=POOL, max_overflow=0, pool_timeout=180)

    async def reserve(client: Any, work: Work, operations: list[Operation], options: dict[str, Any]) -> None:
        session = AsyncSession(engine)
        async with async_reserve_first(client, session, "shop-db", operations, **options) as transaction:
            await session.run_sync(lambda db: work(lambda statement: db.execute(text(statement)), transaction))

    def new_client(**settings: Any) -> AsyncClient[Any]:
        client = AsyncClient[Any](endpoints, **settings)
        cleanup.callback(lambda: loop.run(client.aclose()))
        return client

    def take() -> Callable[[], object]:
        connection = loop.run(greenlet_spawn(engine.sync_engine.connect))
        return lambda: loop.run(greenlet_spawn(connection.close))

    with asyncio.Runner() as loop, ExitStack() as cleanup:
        cleanup.callback(lambda: loop.run(engine.dispose()))
        yield Shop(lambda *arguments: loop.run(reserve(*arguments)), new_client, take, engine.pool.checkedout)


@pytest.fixture
def with_django(django_database: None, new_client: Callable[..., Any]) -> Iterator[Shop]:
    from django.db import connections

    from assent_tx import django

    def reserve(client: Any, work: Work, operations: list[Operation], options: dict[str, Any]) -> None:
        with django.reserve_first(client, "shop-db", operations, using="pooled", **options) as transaction:
            work(lambda statement: django_execute(statement, using="pooled"), transaction)

    def take() -> Callable[[], object]:
        connection = pool.getconn()
        return lambda: pool.putconn(connection)

    connections["pooled"].close()
    pool = connections["pooled"].pool
    pool.open(wait=True, timeout=180)
    assert pool.max_size == POOL
    yield Shop(reserve, new_client, take, lambda: POOL - pool.get_stats()["pool_available"])
    connections["pooled"].close()


@pytest.fixture(params=["with_sqlalchemy", "with_asyncpg", "with_django"])
def shop(request: Any) -> Any:
    return request.getfixturevalue(request.param)


def test_block_gets_the_results(shop: Shop, stored: Stored) -> None:
    def store_result(execute: Execute, transaction: Transaction) -> None:
        assert "paid" in str(transaction.branches[0].results)
        order(execute, transaction)

    shop.place(store_result)
    assert stored() == BOTH


def test_refusal_and_duplicate_take_no_connection(shop: Shop, stored: Stored) -> None:
    key, client = str(uuid.uuid4()), shop.new_client(reserve_first_limit=1)  # a leaked slot would stop the next call
    shop.place(client=client, idempotency_key=key)
    with shop.exhausted():
        with pytest.raises(Aborted, match="VOTED_NO"):
            shop.place(never, "refused", client)
        with pytest.raises(Replayed):
            shop.place(never, client=client, idempotency_key=key)
        for _ in range(2):
            with pytest.raises(Rejected, match="UNKNOWN_SERVICE"):
                shop.reserve(client, never, [Operation("missing", {})], LONG)
        with pytest.raises(UsageError, match="needs operations"):
            shop.reserve(client, never, [], LONG)
    assert stored() == BOTH


def test_duplicate_waits_for_an_undecided_call(with_sqlalchemy: Shop, stored: Stored) -> None:
    shop, key = with_sqlalchemy, str(uuid.uuid4())

    def click_again(execute: Execute, transaction: Transaction) -> None:
        with ThreadPoolExecutor() as threads, pytest.raises(Rejected, match=r"IN_USE|UNAVAILABLE|DEADLINE"):
            threads.submit(shop.place, never, idempotency_key=key, deadline=0.3).result()
        order(execute, transaction)

    shop.place(click_again, idempotency_key=key)
    assert stored() == BOTH


@pytest.mark.parametrize("failure", [KeyError, asyncio.CancelledError])
def test_failure_cancels_at_once(shop: Shop, failure: type[BaseException], stored: Stored) -> None:
    def fail(execute: Execute, transaction: Transaction) -> None:
        order(execute, transaction)
        raise failure

    with pytest.raises(failure):
        shop.place(fail)
    assert (shop.in_use(), stored()) == (0, NOTHING)


def test_empty_block_is_told_the_usual_causes(shop: Shop, stored: Stored) -> None:
    with pytest.raises(UsageError, match=r"wrote nothing.*another connection.*matched a row.*submit only if"):
        shop.place(lambda *_: None)
    assert stored() == NOTHING


@pytest.mark.parametrize("isolation", ["READ COMMITTED", "REPEATABLE READ"])
def test_slow_block_names_the_idle_timeout(shop: Shop, isolation: str, client: Client[Any], stored: Stored) -> None:
    def dawdle(execute: Execute, transaction: Transaction) -> None:
        execute(f"SET TRANSACTION ISOLATION LEVEL {isolation}")
        order(execute, transaction)
        eventually(lambda: client.get(transaction.id, deadline=120).aborted)

    def is_too_slow() -> bool:
        with pytest.raises(Aborted) as error:
            shop.place(dawdle, idle_timeout=0.2)
        return error.value.reason != "NO_CONNECTION" and error.match(r"IDLE_TIMEOUT.*than 0\.2 s.*idle_timeout")

    eventually(is_too_slow)  # on a busy machine, connecting can take too long
    assert stored() == NOTHING


def until_too_slow(call: Callable[[], object]) -> None:
    """On a busy machine, a short idle timeout can pass before the block begins."""

    def is_too_slow() -> bool:
        with pytest.raises(Aborted) as error:
            call()
        return error.value.reason != "NO_CONNECTION" and error.match("IDLE_TIMEOUT")

    eventually(is_too_slow)


def test_hung_statement_is_stopped(shop: Shop, stored: Stored) -> None:
    def hang(execute: Execute, transaction: Transaction) -> None:
        order(execute, transaction)
        execute("SELECT pg_sleep(600)")

    until_too_slow(lambda: shop.place(hang, idle_timeout=0.2))
    shop.place()  # needs the same row
    assert stored() == BOTH


@pytest.mark.usefixtures("maria_agent")
@pytest.mark.parametrize(("server", "service"), [("engine", "shop-db"), ("maria", "maria")])
def test_hung_block_frees_its_pool(
    server: str, service: str, request: Any, client: Client[Any], stored: Stored
) -> None:
    engine = create_engine(request.getfixturevalue(server).url, pool_size=1, max_overflow=0, pool_timeout=180)
    insert, finished = text("INSERT INTO note VALUES ('hung')"), []

    def place() -> None:
        with (
            Session(engine) as session,
            reserve_first(client, session, service, [pay()], **LONG | {"idle_timeout": 0.2}),
        ):
            session.execute(insert)
            with engine.connect() as second:
                finished.append(second.execute(insert))
            session.execute(text("SELECT 1"))

    until_too_slow(place)
    engine.dispose()
    assert (len(finished), stored()) == (1, NOTHING)


def test_hung_callback_is_stopped(client: Client[Any], small: Any, stored: Stored) -> None:
    def hang(_: Transaction) -> None:
        session.execute(text("SELECT pg_sleep(600)"))

    with Session(small) as session:
        session.add(Note(text="order"))
        with pytest.raises(Aborted, match=r"IDLE_TIMEOUT.*before_commit"):
            commit(client, session, "shop-db", [pay()], before_commit=hang, **LONG | {"idle_timeout": 0.2})
    assert (small.pool.checkedout(), stored()) == (0, NOTHING)


def test_late_statement_stores_nothing(with_sqlalchemy: Shop, stored: Stored) -> None:
    handles: list[Execute] = []
    with pytest.raises(ZeroDivisionError):
        with_sqlalchemy.place(lambda execute, _: handles.append(execute) or 1 / 0)
    handles[0]("INSERT INTO note VALUES ('late')")  # must not commit by itself
    handles[0]("ROLLBACK")
    assert stored() == NOTHING


def test_wait_for_a_slot_may_take_the_whole_deadline(shop: Shop, stored: Stored, monkeypatch: Any) -> None:
    waits, take = [], _slots.Slots.take
    monkeypatch.setattr(_slots.Slots, "take", lambda *arguments: waits.append(arguments[-1]) or take(*arguments))
    shop.place(deadline=4000)
    assert (waits, stored()) == ([pytest.approx(4000, abs=100)], BOTH)


@pytest.mark.parametrize("limit", ["idle_timeout", "timeout", "deadline"])
def test_exhausted_pool_recovers(shop: Shop, limit: str, stored: Stored) -> None:
    client = shop.new_client(reserve_first_limit=1)

    def gets_no_connection() -> bool:
        with pytest.raises((Aborted, Rejected)) as error:
            shop.place(never, client=client, **{"deadline": 600, limit: 0.3})
        if error.type is not Aborted or error.value.reason in ("TIMEOUT", "LOCK_TIMEOUT"):
            return False
        assert (error.value.retry, error.value.service) == (True, "shop-db")
        return error.match(r"NO_CONNECTION.*pool.*reserve_first_limit")

    with shop.exhausted():
        eventually(gets_no_connection)  # on a busy machine, the submission itself can take too long
        assert stored() == NOTHING
    shop.place(client=client)
    assert stored() == BOTH
    with shop.exhausted():  # the abandoned wait has returned its connection
        assert shop.in_use() == POOL


def test_connection_returns_before_the_commit_request(shop: Shop, stored: Stored, monkeypatch: Any) -> None:
    in_use, request = [], Attempt.commit
    monkeypatch.setattr(Attempt, "commit", lambda *call: in_use.append(shop.in_use()) or request(*call))
    shop.place()
    assert (in_use, stored()) == ([0], BOTH)


def test_returning_early(shop: Shop, stored: Stored, monkeypatch: Any) -> None:
    monkeypatch.setattr(Attempt, "commit", lambda *_: pytest.fail("the call has waited for its check"))
    shop.place(client=shop.new_client(return_early=True))
    assert stored() == BOTH


def test_burst_commits_everything(database: str, endpoints: list[str], stored: Stored) -> None:
    async def main() -> None:
        engine = create_async_engine(driver_url(database, "asyncpg"), pool_size=POOL, max_overflow=0, pool_timeout=180)

        async def place(note: str) -> None:
            session = AsyncSession(engine)
            async with async_reserve_first(client, session, "shop-db", [pay(note)], **LONG):
                session.add(Note(text=note))

        async with AsyncClient[Any](endpoints, reserve_first_limit=4) as client:
            await asyncio.gather(*map(place, notes))
        await engine.dispose()

    notes = [f"{n:02}" for n in range(24)]
    asyncio.run(main())
    assert stored() == (notes, notes)


def test_calls_beyond_the_limit_submit_nothing(with_sqlalchemy: Shop, stored: Stored, monkeypatch: Any) -> None:
    monkeypatch.setattr(_slots, "_SLOW_SUBMISSION", 600)
    shop, key = with_sqlalchemy, str(uuid.uuid4())
    client = shop.new_client(reserve_first_limit=1)
    with ThreadPoolExecutor() as threads, shop.exhausted():
        first = threads.submit(shop.place, client=client)
        eventually(lambda: client._protocol.slots("shop-db")._reserved)
        with pytest.raises(Rejected, match=r"OVERLOADED: nothing was submitted.*reserve_first_limit"):
            shop.place(never, client=client, idempotency_key=key, deadline=0.1)
    first.result()
    assert (client.outcome(key).state, stored()) == ("no_record", BOTH)


@pytest.mark.usefixtures("maria_agent")
def test_calls_for_a_hot_key_do_not_hold_up_others(
    with_sqlalchemy: Shop, database: str, stored: Stored, monkeypatch: Any
) -> None:
    shop, holds_key, may_end = with_sqlalchemy, threading.Event(), threading.Event()
    client = shop.new_client(reserve_first_limit=1)
    submissions, submit = [], client._protocol.open
    monkeypatch.setattr(client._protocol, "open", lambda *arguments: submissions.append(1) or submit(*arguments))

    def hold_key(execute: Execute, transaction: Transaction) -> None:
        order(execute, transaction)
        holds_key.set()
        assert may_end.wait(180)

    def insert(note: str) -> Work:
        return lambda execute, _: execute(f"INSERT INTO note VALUES ('{note}')")

    with ThreadPoolExecutor() as threads:
        try:
            calls = [threads.submit(shop.place, hold_key, client=client)]
            assert holds_key.wait(180)
            calls.append(threads.submit(shop.place, insert("hot"), "hot", client))
            eventually(lambda: len(submissions) == 2)
            shop.reserve(client, insert("other"), [UNRELATED], LONG)
            assert query(database, "SELECT text FROM note") == ["other"]
        finally:
            may_end.set()
    assert [call.result() for call in calls] == [None, None]
    assert stored() == (["hot", "order", "other"], ["hot", "paid"])


def test_canceled_wait_for_a_connection(database: str, endpoints: list[str], stored: Stored) -> None:
    async def main() -> None:
        engine = create_async_engine(driver_url(database, "asyncpg"), pool_size=1, max_overflow=0, pool_timeout=180)

        async def place() -> None:
            session = AsyncSession(engine)
            async with async_reserve_first(client, session, "shop-db", [pay()], **LONG):
                session.add(Note(text="order"))

        async with AsyncClient[Any](endpoints, reserve_first_limit=1) as client:
            async with engine.connect():
                call = asyncio.create_task(place())
                await asyncio.to_thread(eventually, lambda: client._protocol.slots("shop-db")._reserved)
                call.cancel()
                with pytest.raises(asyncio.CancelledError):
                    await call
            await place()
        await engine.dispose()

    asyncio.run(main())
    assert stored() == BOTH


def test_session_that_has_begun_is_left_alone(client: Client[Any], engine: Engine, stored: Stored) -> None:
    def expect_rejection(session: Session) -> None:
        with (
            pytest.raises(UsageError, match="inside a transaction"),
            reserve_first(client, session, "shop-db", [pay()]),
        ):
            never()

    with Session(engine) as session:
        session.scalars(select(Note)).all()
        expect_rejection(session)
        session.rollback()
        session.add(Note(text="earlier"))
        expect_rejection(session)
        session.commit()
    with engine.begin() as connection:
        expect_rejection(Session(connection))
    assert stored() == (["earlier"], [])


def test_no_transaction_begins_inside_another(client: Client[Any], engine: Engine, stored: Stored) -> None:
    def reserve(_: object = None) -> None:
        with reserve_first(client, Session(engine), "shop-db", [pay("inner")]):
            never()

    with pytest.raises(UsageError, match="cannot begin inside"):
        client.run(reserve, **LONG)
    with Session(engine) as session, reserve_first(client, session, "shop-db", [pay()], **LONG):
        session.add(Note(text="order"))
        with pytest.raises(UsageError, match="pass all operations to reserve_first"):
            reserve()
    assert stored() == BOTH


@pytest.mark.filterwarnings("ignore:Session's state has been changed")
@pytest.mark.parametrize("mistake", ["commit", "rollback", "close", "start over", "local commit", "add", "flush"])
def test_ignored_mistake_stores_nothing(mistake: str, client: Client[Any], small: Any, stored: Stored) -> None:
    def start_over() -> None:
        session.rollback()
        session.add(Note(text="unpaid"))
        session.commit()

    def flush_duplicate() -> None:
        session.execute(text("INSERT INTO note VALUES ('twice')"))
        session.add(Note(text="twice"))
        session.flush()

    def place() -> None:
        with reserve_first(client, session, "shop-db", [pay()], **LONG):
            session.add(Note(text="order"))
            with suppress(Exception):
                (mistakes.get(mistake) or getattr(session, mistake))()
            session.add(Note(text="later"))

    session = Session(small)
    mistakes = {"start over": start_over, "flush": flush_duplicate, "add": lambda: add(session, pay("added"))}
    mistakes["local commit"] = lambda: commit(client, session, "shop-db", [pay("added")])
    with pytest.raises(UsageError, match="reserve_first"):
        place()
    assert (small.pool.checkedout(), stored()) == (0, NOTHING)
    session.add(Note(text="afterwards"))
    session.commit()
    assert stored() == (["afterwards"], [])


def test_session_keeps_its_habits(client: Client[Any], small: Any, stored: Stored) -> None:
    factory = sessionmaker(binds={Note: small.execution_options(isolation_level="REPEATABLE READ")}, autobegin=False)
    session, commits = scoped_session(factory), []
    event.listen(factory, "before_commit", lambda db: db.add(Note(text="audit")))
    event.listen(factory, "after_commit", commits.append)
    with reserve_first(client, session, "shop-db", [pay()], bind_arguments={"mapper": Note}, **LONG):
        session.add(Note(text="order"))
        assert session.scalar(text("SHOW transaction_isolation"), bind_arguments={"mapper": Note}) == "repeatable read"
    assert (len(commits), stored()) == (1, (["audit", "order"], ["paid"]))


@pytest.mark.parametrize("server", ["engine", "maria"])
def test_autocommit_is_rejected(server: str, request: Any) -> None:
    engine = create_engine(request.getfixturevalue(server).url, isolation_level="AUTOCOMMIT")
    with pytest.raises(UsageError, match="AUTOCOMMIT"), reserve_first(Recorder(), Session(engine), "shop-db", [pay()]):
        never()
    engine.dispose()


def test_block_may_end_in_another_context(engine: Engine, notes: Callable[[], list[str]]) -> None:
    """FastAPI does that with a synchronous dependency."""
    with Session(engine) as session, ExitStack() as block:
        contextvars.copy_context().run(block.enter_context, reserve_first(Recorder(), session, "shop-db", [pay()]))
        session.add(Note(text="order"))
    assert notes() == ["order"]


@pytest.mark.parametrize("server", ["engine", "maria"])
def test_recorder_inside_the_transaction_of_a_test(server: str, request: Any) -> None:
    recorder = Recorder(respond)
    with request.getfixturevalue(server).connect() as outer:
        session = Session(outer, join_transaction_mode="create_savepoint")

        def place(note: str) -> None:
            with reserve_first(recorder, session, "shop-db", [pay(note)], idempotency_key=note) as transaction:
                session.add(Note(text=f"{note} {transaction.branches[0].results[0]}"))

        outer.execute(text("DELETE FROM note"))
        place("first")
        with pytest.raises(Replayed):
            place("first")
        with pytest.raises(Aborted):
            place("refused")
        assert outer.scalars(select(Note.text)).all() == ["first from till"]
    assert recorder.submissions == [Recorded("shop-db", [pay("first")], "first", {})]


@pytest.mark.parametrize("is_async", [False, True])
def test_call_without_with_fails_the_commit(is_async: bool, engine: Engine, notes: Callable[[], list[str]]) -> None:
    call: Any = async_reserve_first if is_async else reserve_first
    wrapper = AsyncSession()
    with wrapper.sync_session as session:
        session.bind = engine
        with pytest.warns(RuntimeWarning, match="without `with`"):
            call(Recorder(), wrapper if is_async else session, "shop-db", [pay()])
        session.add(Note(text="unpaid"))
        with pytest.raises(UsageError, match="without `with`"):
            session.commit()
        session.rollback()
        session.add(Note(text="afterwards"))
        session.commit()
    assert notes() == ["afterwards"]


@pytest.mark.usefixtures("django_database")
def test_django_call_without_with_fails_the_next_statement(notes: Callable[[], list[str]]) -> None:
    from django.core.signals import request_started

    from assent_tx.django import reserve_first

    def forget() -> None:
        with pytest.warns(RuntimeWarning, match="without `with`"):
            reserve_first(Recorder(), "shop-db", [pay()])

    forget()
    with pytest.raises(UsageError, match="without `with`"):
        django_insert("unpaid")
    django_insert("afterwards")
    forget()
    request_started.send(None)
    django_insert("next request")
    assert notes() == ["afterwards", "next request"]


def test_durations_of_the_coordinator() -> None:
    assert [parse_duration(each) for each in ("250ms", "1.5s", "10m0s", "1h1m1s")] == [0.25, 1.5, 600, 3661]


@pytest.mark.parametrize("limit", [0, -1, 1.5, "8", None])
def test_limit_is_validated(limit: Any, endpoints: list[str]) -> None:
    with pytest.raises(UsageError, match="reserve_first_limit"):
        Client(endpoints, reserve_first_limit=limit)


@pytest.mark.usefixtures("django_database")
def test_django_rejects_an_open_transaction(client: Client[Any], stored: Stored) -> None:
    from django.core.exceptions import SynchronousOnlyOperation
    from django.db import transaction

    from assent_tx.django import atomic, reserve_first

    def place() -> None:
        with reserve_first(client, "shop-db", [pay("inner")]):
            never()

    async def place_in_event_loop() -> None:
        place()

    for outer, advice in (
        (transaction.atomic(), "non_atomic_requests"),
        (atomic(client, "shop-db"), "non_atomic_requests"),
        (reserve_first(client, "shop-db", [pay()], **LONG), "pass all operations to reserve_first"),
    ):
        with outer:
            django_insert(str(uuid.uuid4()))
            with pytest.raises(UsageError, match=advice):
                place()
    with pytest.raises(SynchronousOnlyOperation):
        asyncio.run(place_in_event_loop())
    orders, payments = stored()
    assert (len(orders), payments) == (3, ["paid"])


@pytest.mark.usefixtures("django_database")
def test_django_hooks_follow_the_commit(client: Client[Any], stored: Stored) -> None:
    from django.db import transaction

    from assent_tx.django import reserve_first

    def place(roll_back: bool) -> None:
        with reserve_first(client, "shop-db", [pay()], **LONG) as reserved:
            django_insert("order")
            transaction.on_commit(lambda: seen.append(client.get(reserved.id).committed))
            transaction.set_rollback(roll_back)

    seen: list[bool] = []
    with pytest.raises(UsageError, match="set_rollback"):
        place(roll_back=True)
    place(roll_back=False)
    assert (seen, stored()) == ([True], BOTH)


@pytest.mark.parametrize(("release", "in_use"), [(False, 1), (True, 0)])
def test_django_keeps_an_earlier_connection_unless_asked_to_release_it(
    release: bool, in_use: int, with_django: Shop, stored: Stored, monkeypatch: Any
) -> None:
    shop, seen = with_django, []
    client = shop.new_client(fail_fast=True, release_connections=release)
    submit = client._protocol.open
    monkeypatch.setattr(client._protocol, "open", lambda *arguments: seen.append(shop.in_use()) or submit(*arguments))
    django_execute("SELECT 1", using="pooled")
    shop.place(client=client)
    assert (seen, shop.in_use(), stored()) == ([in_use], in_use, BOTH)


@pytest.mark.parametrize(
    ("statement", "in_use"),
    [
        ("SET app.tenant = 'a'", 1),
        ("/* traced */ set session app.tenant = 'a'", 1),
        ("SELECT set_config('app.tenant', 'a', false)", 1),
        ("-- tenant\nSET app.tenant = 'a'", 1),
        ("SET /* for the session */ app.tenant = 'a'", 1),
        ("SELECT '--'; SET app.tenant = 'a'", 1),
        (sql.SQL("SET app.tenant = {}").format("a"), 1),
        ("DO $$ BEGIN EXECUTE 'SET search_path = a, public'; END $$", 1),
        ("DO $$ BEGIN EXECUTE format('SET ROLE %I', current_user); END $$", 1),
        ("DO $$ BEGIN SET app.tenant = 'a'; END $$", 1),
        ("CREATE TEMPORARY TABLE cart ()", 1),
        ("DO $$ BEGIN EXECUTE 'SET LOCAL search_path = a, public'; END $$", 0),
        (sql.SQL("SELECT set_config('app.tenant', {}, {})").format("a", True), 0),
        ("SET /* briefly */ LOCAL app.tenant = 'a'", 0),
        ("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE", 0),
        ("SET  LOCAL app.tenant = 'a'", 0),
        ("SELECT set_config('app.tenant', 'a', true)", 0),
        ("UPDATE note\nSET text = text", 0),
    ],
)
def test_django_keeps_a_connection_whose_settings_the_block_changes(
    statement: Any, in_use: int, with_django: Shop, stored: Stored
) -> None:
    with_django.place(lambda execute, transaction: (execute(statement), order(execute, transaction)))
    assert (with_django.in_use(), stored()) == (in_use, BOTH)
    django_execute("RESET ALL; RESET ROLE; DISCARD TEMP", using="pooled")


@pytest.mark.parametrize(
    ("body", "in_use"),
    [
        ("LANGUAGE sql AS $$ SELECT set_config('app.tenant', t, false) $$", 1),
        ("BEGIN ATOMIC SELECT set_config('app.tenant', t, false); END", 1),
        ("LANGUAGE plpgsql AS $$ BEGIN IF t > '' THEN SET app.tenant = 'a'; END IF; RETURN t; END $$", 1),
        ("LANGUAGE plpgsql AS $$ BEGIN EXECUTE format('SET app.tenant = %L', t); RETURN t; END $$", 1),
        ("LANGUAGE plpgsql AS $$ DECLARE s text := 'SET app.tenant = '; BEGIN EXECUTE s || t; RETURN t; END $$", 1),
        ("LANGUAGE plpgsql AS $$ BEGIN EXECUTE ('SET app.tenant = ' || t); RETURN t; END $$", 1),
        ("LANGUAGE plpgsql AS $$ BEGIN EXECUTE concat('SET app.tenant TO ', t); RETURN t; END $$", 1),
        ("LANGUAGE plpgsql AS $$ DECLARE s text; BEGIN s = 'SET app.tenant = ' || t; EXECUTE s; RETURN t; END $$", 1),
        ("LANGUAGE plpgsql AS $$ DECLARE s text DEFAULT 'SET app.'; BEGIN EXECUTE s||'tenant=a'; RETURN t; END $$", 1),
        ("LANGUAGE sql AS $$ SELECT concat('set of ', t) WHERE t = 'set it' IS FALSE $$", 0),
        ("LANGUAGE sql AS $$ SELECT set_config('app.tenant', lower(t), true) $$", 0),
        ("SET search_path = public BEGIN ATOMIC SELECT set_config('app.tenant', t, true); END", 0),
        ("LANGUAGE plpgsql AS $$ BEGIN EXECUTE 'UPDATE note' || ' SET text = text'; RETURN 'set it'; END $$", 0),
    ],
)
def test_django_keeps_a_connection_if_a_function_changes_settings(
    body: str, in_use: int, with_django: Shop, database: str, stored: Stored
) -> None:
    define = "CREATE OR REPLACE FUNCTION set_tenant(t text) RETURNS text"
    query(database, f"{define} RETURN t")
    try:
        with_django.place(lambda execute, _: execute("INSERT INTO note VALUES ('first')"))
        assert with_django.in_use() == 0
        query(database, f"{define} {body}")  # the result of the first search is now outdated
        with_django.place(lambda execute, _: execute("INSERT INTO note VALUES (set_tenant('a'))"))
        assert with_django.in_use() == in_use
        if in_use:
            assert django_execute("SHOW app.tenant", using="pooled") == ["a"]
    finally:
        query(database, "DROP FUNCTION set_tenant")
        reset_django_pool()


SET_TENANT = "SELECT set_config('app.tenant', 'a', false)"


def copy_out(cursor: Any, statement: str) -> None:
    with cursor.copy(f"COPY ({statement}) TO STDOUT") as rows:
        list(rows)


def fetch_named(cursor: Any, statement: str) -> None:
    with cursor:
        cursor.execute(statement)
        cursor.fetchall()


# Each sends a statement on Django's connection. The SDK can read only those of the first group.
READ: dict[str, Callable[[Any, str], object]] = {
    "driver": lambda db, statement: db.connection.execute(statement),
    "driver's cursor": lambda db, statement: db.connection.cursor().execute(query=statement),
    "unwrapped cursor": lambda db, statement: db.cursor().cursor.execute(statement),
    "executemany": lambda db, statement: db.connection.cursor().executemany(statement, [(), ()]),
    "stream": lambda db, statement: list(db.connection.cursor().stream(statement)),
    "copy": lambda db, statement: copy_out(db.cursor(), statement),
    "iterator": lambda db, statement: fetch_named(db.chunked_cursor(), statement),
}
UNREAD: dict[str, Callable[[Any, str], object]] = {
    "constructed cursor": lambda db, statement: ClientCursor(db.connection).execute(statement),
    "driver's named cursor": lambda db, statement: fetch_named(db.connection.cursor("rows"), statement),
}


@pytest.mark.parametrize("way", READ | UNREAD)
def test_django_keeps_the_tenant_whichever_cursor_sets_it(way: str, with_django: Shop, stored: Stored) -> None:
    from django.db import connections

    def place(statement: str) -> None:
        def work(execute: Execute, _: Transaction) -> None:
            (READ | UNREAD)[way](connections["pooled"], statement)
            execute("INSERT INTO note VALUES (gen_random_uuid())")

        with_django.place(work)

    try:
        place("SELECT 1")
        assert with_django.in_use() == (way in UNREAD)
        connections["pooled"].close()
        place(SET_TENANT)
        assert with_django.in_use() == 1
        assert django_execute("SHOW app.tenant", using="pooled") == ["a"]
    finally:
        reset_django_pool()


@pytest.mark.parametrize("reconnects", [False, True])
def test_django_keeps_the_tenant_that_a_hook_sets_on_the_driver(
    reconnects: bool, with_django: Shop, stored: Stored
) -> None:
    from django.db import connections
    from django.db.transaction import on_commit

    def hook() -> None:
        if reconnects:
            connections["pooled"].close()
            connections["pooled"].ensure_connection()
        connections["pooled"].connection.execute(SET_TENANT)

    with_django.place(lambda execute, transaction: (order(execute, transaction), on_commit(hook, "pooled")))
    assert (with_django.in_use(), stored()) == (1, BOTH)
    reset_django_pool()


@pytest.mark.parametrize(("in_hook", "in_use"), [("SELECT 1", 0), ("SET app.tenant = 'b'", 1)])
def test_django_hooks_run_on_the_connection_of_the_block(
    in_hook: str, in_use: int, with_django: Shop, stored: Stored
) -> None:
    from django.db import connections
    from django.db.transaction import on_commit

    def work(execute: Any, transaction: Transaction) -> None:
        connections["pooled"].connection.pgconn.exec_(b"SET app.tenant = a")  # the SDK cannot see this
        order(execute, transaction)
        on_commit(lambda: seen.extend(execute("SELECT current_setting('app.tenant', true)")), "pooled")
        on_commit(lambda: execute(in_hook), "pooled")

    seen: list[str] = []
    with_django.place(work)
    assert (seen, with_django.in_use(), stored()) == (["a"], in_use, BOTH)
    reset_django_pool()


def reset_django_pool() -> None:
    from django.db import connections

    connections["pooled"].close()
    pool = connections["pooled"].pool
    with ExitStack() as taken:
        for _ in range(POOL):
            taken.enter_context(pool.connection()).execute("RESET ALL")


@pytest.mark.parametrize(
    ("statement", "in_use"), [("SELECT 1", 0), ("DO $$ BEGIN EXECUTE 'SET search_path = a, public'; END $$", 1)]
)
def test_django_returns_a_connection_whose_search_path_only_earlier_code_has_set(
    statement: str, in_use: int, with_django: Shop, stored: Stored
) -> None:
    from django.db.backends.signals import connection_created

    def select_schema(**_: object) -> None:
        django_execute("SET search_path = a, public", using="pooled")

    connection_created.connect(select_schema)
    try:
        with_django.place(lambda execute, transaction: (execute(statement), order(execute, transaction)))
    finally:
        connection_created.disconnect(select_schema)
    assert (with_django.in_use(), stored()) == (in_use, BOTH)
    reset_django_pool()


@pytest.mark.usefixtures("maria_agent")
def test_django_thread_with_a_connection_needs_no_slot(with_django: Shop, stored: Stored) -> None:
    shop = with_django
    client = shop.new_client(reserve_first_limit=1)
    django_execute("SELECT 1", using="pooled")
    with ThreadPoolExecutor() as threads, ExitStack() as taken:
        taken.callback(shop.take())
        waiting = threads.submit(shop.reserve, client, order, [UNRELATED], LONG)
        eventually(lambda: client._protocol.slots("shop-db")._reserved)
        shop.place(lambda execute, _: execute("INSERT INTO note VALUES ('first')"), client=client)
    waiting.result()
    assert stored() == (["first", "order"], ["paid"])


@pytest.mark.usefixtures("django_maria")
@pytest.mark.parametrize("using", ["default", "maria", "sqlite"])
@pytest.mark.parametrize("is_real", [False, True])
def test_django_test_case(using: str, is_real: bool, client: Client[Any], stored: Stored) -> None:
    from django.db import transaction

    from assent_tx.django import reserve_first

    recorder = Recorder()

    def place(note: str) -> None:
        with reserve_first(client if is_real else recorder, "shop-db", [pay(note)], using=using):
            django_insert(note, using)
            transaction.on_commit(print, using)
            if note == "failed":
                raise KeyError

    def test(case: Any) -> None:
        django_execute("CREATE TABLE note (text text)" if using == "sqlite" else "DELETE FROM note", using=using)
        with case.captureOnCommitCallbacks(using=using) as hooks:
            with pytest.raises(KeyError):
                place("failed")
            place("order")
        with pytest.raises(UsageError, match="non_atomic_requests"), transaction.atomic(using):  # as in production
            place("nested")
        assert (hooks, django_execute("SELECT text FROM note", using=using)) == ([print], ["order"])

    run_test_case(using, test)
    assert [each.operations for each in recorder.submissions] == ([] if is_real else [[pay("order")]])
    assert stored() == NOTHING


@pytest.mark.usefixtures("django_database")
def test_django_view_of_the_guide(notes: Callable[[], list[str]], monkeypatch: Any) -> None:
    from django.core.handlers.base import BaseHandler
    from django.db import connection

    recorder = Recorder()
    cart = SimpleNamespace(price=5, order_set=SimpleNamespace(create=lambda price: django_insert(str(price))))
    carts = SimpleNamespace(objects=SimpleNamespace(get=lambda **_: cart))
    monkeypatch.setitem(sys.modules, "orders", SimpleNamespace(assent=recorder))
    monkeypatch.setitem(sys.modules, "store.models", SimpleNamespace(Cart=carts))
    monkeypatch.setitem(connection.settings_dict, "ATOMIC_REQUESTS", True)
    view = BaseHandler().make_view_atomic(guide_example("views.py")["place"])
    assert view(SimpleNamespace(user="ada"), 7).content == b"placed"
    assert (notes(), recorder.submissions[0].idempotency_key) == (["5"], "cart/7")
