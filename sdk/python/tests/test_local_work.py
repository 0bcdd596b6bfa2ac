"""What may happen around a local commit's submission: additions from other modules, callbacks and late writes."""

import asyncio
import sys
import uuid
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from types import SimpleNamespace
from typing import Any

import pytest
from local_commits import BOTH, LONG, NOTHING, Note, Stored, django_execute, django_insert, guide_example, pay
from sqlalchemy import Engine, event, text
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session
from support import driver_url

from assent_tx import Aborted, AsyncClient, Client, Operation, Replayed, Transaction, UsageError
from assent_tx._nodes import Nodes
from assent_tx.sqlalchemy import add, async_add, async_commit, commit, reserve_first


@dataclass
class Local:
    execute: Callable[[str], object]
    add: Callable[[Operation], object]
    before_commit: Callable[[Callable[[Transaction], object]], object]


type Place = Callable[..., object]


@pytest.fixture(params=["sqlalchemy", "django"])
def place(request: Any, client: Client[Any], engine: Engine, stored: Stored) -> Place:
    """Stores an order, adds its payment, and calls a function before it commits them."""

    def with_session(work: Callable[[Local], object], **options: Any) -> None:
        with Session(engine) as session:
            session.add(Note(text="order"))
            add(session, pay())
            execute = session.connection().exec_driver_sql
            work(Local(execute, lambda op: add(session, op), lambda callback: add(session, before_commit=callback)))
            commit(client, session, "shop-db", **LONG, **options)

    def with_django(work: Callable[[Local], object], **options: Any) -> None:
        request.getfixturevalue("django_database")
        from assent_tx.django import atomic

        with atomic(client, "shop-db", **LONG, **options) as submission:
            django_insert("order")
            submission.add(pay())
            work(Local(django_execute, submission.add, submission.before_commit))

    return with_django if request.param == "django" else with_session


@pytest.fixture
def requests(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The paths of the requests to the coordinator."""
    paths, request = [], Nodes.request

    async def noting(self: Nodes, scope: Any, method: str, path: str, *arguments: Any, **options: Any) -> Any:
        paths.append(path)
        return await request(self, scope, method, path, *arguments, **options)

    monkeypatch.setattr(Nodes, "request", noting)
    return paths


def test_deferred_constraint_fails_before_the_submission(place: Place, stored: Stored, requests: list[str]) -> None:
    def violate(local: Local) -> None:
        local.execute("CREATE TEMPORARY TABLE late (n int UNIQUE INITIALLY DEFERRED)")
        local.execute("INSERT INTO late VALUES (1), (1)")

    with pytest.raises(Exception, match="duplicate key"):
        place(violate)
    assert requests == []
    assert stored() == NOTHING


def test_late_constraints_see_what_follows_the_submission(endpoints: list[str], engine: Engine, stored: Stored) -> None:
    with Client(endpoints, late_constraints=True) as client, Session(engine) as session:
        session.add(Note(text="order"))
        session.execute(text("CREATE TEMPORARY TABLE seat (n int UNIQUE INITIALLY DEFERRED)"))
        session.execute(text("INSERT INTO seat VALUES (1), (1)"))
        event.listen(session.connection(), "commit", lambda connection: connection.exec_driver_sql("DELETE FROM seat"))
        commit(client, session, "shop-db", [pay()], **LONG)
    assert stored() == BOTH


@pytest.mark.parametrize("reserves", [False, True])
def test_the_listeners_precede_the_flush(reserves: bool, endpoints: list[str], engine: Engine, stored: Stored) -> None:
    note, is_flushed = Note(text="order"), []
    with Client[Any](endpoints) as client, Session(engine) as session:
        event.listen(session, "before_commit", lambda _: is_flushed.append(note in session.identity_map.values()))
        if reserves:
            with reserve_first(client, session, "shop-db", [pay()], **LONG):
                session.add(note)
        else:
            session.add(note)
            commit(client, session, "shop-db", [pay()], **LONG)
    assert (is_flushed, stored()) == ([False], BOTH)


def test_callbacks_store_results(place: Place, stored: Stored) -> None:
    def work(local: Local) -> None:
        def store(transaction: Transaction) -> None:
            assert "paid" in str(transaction.branches[0].results)
            local.execute("UPDATE note SET text = text || ' first'")

        local.before_commit(store)
        local.execute("SAVEPOINT dropped")
        local.before_commit(lambda _: 1 / 0)
        local.execute("ROLLBACK TO dropped")
        local.before_commit(lambda _: local.execute("UPDATE note SET text = text || ' second'"))

    key = str(uuid.uuid4())
    place(work, idempotency_key=key)
    with pytest.raises(Replayed):
        place(lambda local: local.before_commit(lambda _: 1 / 0), idempotency_key=key)
    assert stored() == (["order first second"], ["paid"])


@pytest.mark.parametrize(
    ("mistake", "message"),
    [
        (lambda local: local.add(pay("late")), "already submitted"),
        (lambda local: local.before_commit(print), "already submitted"),
    ],
)
def test_mistake_in_a_callback_fails_although_it_is_caught(
    mistake: Callable[[Local], object], message: str, place: Place, stored: Stored
) -> None:
    def work(local: Local) -> None:
        def callback(_: Transaction) -> None:
            with suppress(Exception):
                mistake(local)

        local.before_commit(callback)

    with pytest.raises(UsageError, match=message):
        place(work)
    assert stored() == NOTHING


def test_error_of_a_callback_aborts(place: Place, stored: Stored) -> None:
    def fail(_: Transaction) -> None:
        raise Aborted("of another transaction", "TIMEOUT")

    with pytest.raises(Aborted, match="another transaction"):
        place(lambda local: local.before_commit(fail))
    assert stored() == NOTHING


def test_listeners_run_once_before_the_submission(
    client: Client[Any], engine: Engine, stored: Stored, requests: list[str]
) -> None:
    def audit(session: Session) -> None:
        if not session.in_nested_transaction():
            with session.begin_nested():
                session.add(Note(text=f"audit after {len(requests)} requests"))

    def pay_for_new_notes(session: Session, *_: object) -> None:
        add(session, *(pay(note.text) for note in session.new))

    with Session(engine) as session:
        event.listen(session, "before_commit", audit)
        event.listen(session, "after_flush", pay_for_new_notes)
        session.add(Note(text="order"))
        commit(client, session, "shop-db", **LONG)
    assert stored() == (["audit after 0 requests", "order"],) * 2


def test_only_commit_can_commit_operations(client: Client[Any], engine: Engine, stored: Stored) -> None:
    with Session(engine) as session:
        session.add(Note(text="order"))
        add(session, pay())
        with pytest.raises(UsageError, match="has operations"):
            session.commit()
    with Session(engine) as session:
        session.add(Note(text="order"))
        with pytest.raises(UsageError, match="has operations"):
            commit(client, session, "shop-db", [pay()], before_commit=lambda _: session.connection().commit(), **LONG)
    with Session(engine) as session:
        session.add(Note(text="order"))
        missing: Any = None
        with pytest.raises(TypeError):
            commit(client, session, "shop-db", missing)
    with pytest.raises(UsageError, match="inside transaction"):
        client.run(lambda tx: add(tx.db, pay()))
    assert stored() == NOTHING


def test_session_without_operations_commits_by_itself(
    client: Client[Any], engine: Engine, stored: Stored, requests: list[str]
) -> None:
    with Session(engine) as session:
        assert commit(client, session, "shop-db") is None
        add(session, pay())
        session.rollback()
        session.add(Note(text="first"))
        assert commit(client, session, "shop-db") is None
        with suppress(KeyError), session.begin_nested():
            add(session, pay())
            raise KeyError
        session.execute(text("INSERT INTO note VALUES ('second')"))
        session.commit()
    assert requests == []
    assert stored() == (["first", "second"], [])


def test_asyncio_awaits_callbacks_and_additions(endpoints: list[str], database: str, stored: Stored) -> None:
    async def main() -> None:
        engine = create_async_engine(driver_url(database, "asyncpg"))
        async with AsyncClient(endpoints) as client, AsyncSession(engine) as session:
            session.add(Note(text="forgotten"))
            async_add(session, pay()).close()
            with pytest.raises(UsageError, match="not awaited"):
                await async_commit(client, session, "shop-db", **LONG)

            async def rename(_: Transaction) -> None:
                note = await session.get(Note, "draft")
                assert note
                note.text = "order"

            session.add(Note(text="draft"))
            await async_add(session, pay())
            await async_commit(client, session, "shop-db", before_commit=rename, **LONG)
        await engine.dispose()

    asyncio.run(main())
    assert stored() == BOTH


@pytest.mark.usefixtures("django_database")
def test_django_modules_share_the_open_block(client: Client[Any], stored: Stored) -> None:
    from assent_tx.django import atomic, current_submission

    with pytest.raises(UsageError, match="no local commit is open"):
        current_submission()
    with atomic(client, "shop-db", **LONG) as outer:
        django_insert("order")
        with atomic(client, "shop-db") as inner:
            inner.set_options(labels={"module": "inner"})
            current_submission().add(pay())
        with pytest.raises(UsageError, match="set_options"), atomic(client, "shop-db", idempotency_key="inner"):
            django_insert("unreachable")
        with pytest.raises(UsageError, match="no local commit is open"):
            current_submission("second")
    assert outer.transaction
    assert outer.transaction.labels == {"module": "inner"}
    with pytest.raises(UsageError, match="two different"), atomic(client, "shop-db", idempotency_key="one") as twice:
        twice.set_options(idempotency_key="two")
    assert stored() == BOTH


urlpatterns: list[Any] = []
Middleware: Any = None


@pytest.fixture
def browser(django_database: None, client: Client[Any], monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    from django import test
    from django.db import connection, transaction
    from django.http import Http404, HttpResponse
    from django.urls import path

    from assent_tx.django import current_submission

    def order(_: object, key: str, how: str) -> HttpResponse:
        django_insert(how)
        current_submission().set_options(idempotency_key=key, **LONG)
        current_submission().add(pay(how))
        if how == "missing":
            raise Http404
        transaction.set_rollback(how == "invalid")  # as the exception handlers of REST frameworks do
        return HttpResponse(status=400 if how == "invalid" else 201)

    @transaction.non_atomic_requests
    def exempt(_: object) -> HttpResponse:
        return HttpResponse(str(connection.in_atomic_block))

    monkeypatch.setitem(sys.modules, "orders", SimpleNamespace(assent=client))
    monkeypatch.setitem(globals(), "Middleware", guide_example("middleware.py")["LocalCommits"])
    monkeypatch.setitem(globals(), "urlpatterns", [path("order/<key>/<how>", order), path("exempt", exempt)])
    monkeypatch.setitem(connection.settings_dict, "ATOMIC_REQUESTS", True)
    with test.override_settings(ROOT_URLCONF=__name__, MIDDLEWARE=[f"{__name__}.Middleware"], ALLOWED_HOSTS=["*"]):
        yield test.Client()


def test_django_requests_are_local_commits(browser: Any, stored: Stored) -> None:
    key = uuid.uuid4()
    assert browser.post(f"/order/{key}/missing").status_code == 404
    assert browser.post(f"/order/{key}/invalid").status_code == 400
    assert browser.post(f"/order/{key}/refused").content == b"not placed"
    assert browser.post(f"/order/{key}/placed").status_code == 201
    django_execute("UPDATE note SET text = 'order'")
    assert browser.post(f"/order/{key}/placed").content == b"already placed"
    assert browser.get("/exempt").content == b"False"
    assert stored() == (["order"], ["placed"])


def test_django_middleware_needs_atomic_requests(browser: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    from django.core.exceptions import ImproperlyConfigured
    from django.db import connection

    monkeypatch.setitem(connection.settings_dict, "ATOMIC_REQUESTS", False)
    with pytest.raises(ImproperlyConfigured, match="ATOMIC_REQUESTS"):
        browser.get("/exempt")
