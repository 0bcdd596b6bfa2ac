"""The application's own COMMIT decides a payment in another database."""

import asyncio
import uuid
from collections.abc import Callable, Iterator
from contextlib import suppress
from types import SimpleNamespace
from typing import Any

import pytest
from local_commits import BOTH, LONG, NOTHING, Note, Stored, django_insert, guide_example, pay
from sqlalchemy import Engine, event, text
from sqlalchemy.exc import DBAPIError
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session, scoped_session, sessionmaker
from support import driver_url

from assent_tx import (
    Aborted,
    AsyncClient,
    Client,
    LocalCommitLost,
    Operation,
    OutcomeUnknown,
    Rejected,
    Replayed,
    UsageError,
    _tx,
)
from assent_tx._nodes import Nodes, Unanswered
from assent_tx.sqlalchemy import async_commit, commit

type Place = Callable[..., Any]


@pytest.fixture
def session(engine: Engine, stored: Stored) -> Iterator[Session]:
    with Session(engine) as session:
        session.add(Note(text="order"))
        yield session


@pytest.fixture(params=["sqlalchemy", "asyncpg", "django"])
def place(request: Any, client: Client[Any], endpoints: list[str], database: str, engine: Engine) -> Place:
    """Stores a note, and commits it with an operation."""

    def with_session(note: str, op: Operation, service: str = "shop-db", **options: Any) -> Any:
        session = scoped_session(sessionmaker(engine))
        session.add(Note(text=note))
        try:
            return commit(client, session, service, [op], **LONG, **options)
        finally:
            session.commit()  # as a framework may, if the application catches the error

    async def with_asyncio(note: str, op: Operation, service: str = "shop-db", **options: Any) -> Any:
        pool = create_async_engine(driver_url(database, "asyncpg"))
        async with AsyncClient(endpoints) as assent, AsyncSession(pool) as session:
            session.add(Note(text=note))
            try:
                return await async_commit(assent, session, service, [op], **LONG, **options)
            finally:
                await session.commit()
                await pool.dispose()

    def with_django(note: str, op: Operation, service: str = "shop-db", **options: Any) -> Any:
        request.getfixturevalue("django_database")
        from assent_tx.django import atomic

        with atomic(client, service, **LONG, **options) as submission:
            django_insert(note)
            submission.add(op)
        return submission.transaction

    if request.param == "asyncpg":
        return lambda *arguments, **options: asyncio.run(with_asyncio(*arguments, **options))
    return with_django if request.param == "django" else with_session


def fail_once(monkeypatch: pytest.MonkeyPatch, path: str, error: BaseException) -> None:
    """Replace the next response to a request with an exception."""
    request = Nodes.request

    async def failing(self: Nodes, scope: Any, method: str, target: str, *arguments: Any, **options: Any) -> Any:
        response = await request(self, scope, method, target, *arguments, **options)
        if target.endswith(path):
            monkeypatch.setattr(Nodes, "request", request)
            raise error
        return response

    monkeypatch.setattr(Nodes, "request", failing)


def test_both_sides_commit_once(place: Place, stored: Stored) -> None:
    key = str(uuid.uuid4())
    first = place("order", pay(), idempotency_key=key, locks="notes/order")
    with pytest.raises(Replayed) as duplicate:
        place("again", pay(), idempotency_key=key, locks="notes/order")
    assert first.committed
    assert duplicate.value.transaction.id == first.id
    assert stored() == BOTH


def test_local_work_is_rolled_back_without_a_mark(place: Place, stored: Stored) -> None:
    with pytest.raises(Aborted, match="VOTED_NO"):
        place("order", pay("refused"))
    with pytest.raises(Rejected, match="UNKNOWN_SERVICE"):
        place("order", pay(), "missing")
    with pytest.raises(Rejected, match="idempotency key"):
        place("order", pay(), idempotency_key=None)
    assert stored() == NOTHING


def test_abandoned_submission_frees_its_key(place: Place, stored: Stored, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_tx, "_CANCELED_WAIT", 120)  # the rollback must end before the call's event loop does
    key = str(uuid.uuid4())
    for error, raised in (Unanswered("lost"), Rejected), (asyncio.CancelledError(), asyncio.CancelledError):
        fail_once(monkeypatch, "/transactions", error)
        with pytest.raises(raised):
            place("abandoned", pay(), idempotency_key=key)
    place("order", pay(), idempotency_key=key)
    assert stored() == BOTH


def test_rejection_after_commit_is_unknown(place: Place, stored: Stored, monkeypatch: pytest.MonkeyPatch) -> None:
    fail_once(monkeypatch, "/commit", Rejected("UNAVAILABLE", "no node was reachable"))
    with pytest.raises(OutcomeUnknown):
        place("order", pay())
    assert stored() == BOTH


def test_failed_commit_raises_the_error_of_the_database(client: Client[Any], session: Session, stored: Stored) -> None:
    session.execute(text("DECLARE late CURSOR WITH HOLD FOR SELECT 1 / n FROM generate_series(0, 0) n"))
    with pytest.raises(DBAPIError, match="division by zero"):
        commit(client, session, "shop-db", [pay()], **LONG)
    assert stored() == NOTHING


def test_commit_without_its_mark_is_reported(client: Client[Any], session: Session, stored: Stored) -> None:
    session.flush()
    session.execute(text("SAVEPOINT unmarked"))
    event.listen(session.connection(), "commit", lambda connection: connection.exec_driver_sql("ROLLBACK TO unmarked"))
    with pytest.raises(LocalCommitLost):
        commit(client, session, "shop-db", [pay()], **LONG)
    assert stored() == (["order"], [])


def test_only_the_outermost_transaction_decides(client: Client[Any], engine: Engine, stored: Stored) -> None:
    with Session(engine) as nested, nested.begin_nested(), pytest.raises(UsageError, match="savepoint"):
        commit(client, nested, "shop-db", [pay()], **LONG)
    with engine.begin() as outer, Session(outer) as joined:
        joined.add(Note(text="joined"))
        with pytest.raises(UsageError, match="has joined"):
            commit(client, joined, "shop-db", [pay()], **LONG)
    autocommit = engine.execution_options(isolation_level="AUTOCOMMIT")
    with Session(autocommit) as none, none.begin(), pytest.raises(DBAPIError, match="outside a transaction"):
        commit(client, none, "shop-db", [pay()], **LONG)
    assert stored() == NOTHING
    with Session(engine) as outermost, outermost.begin():
        outermost.add(Note(text="order"))
        commit(client, outermost, "shop-db", [pay()], **LONG)
    assert stored() == BOTH


def test_retry_without_the_local_work_pays_nothing(client: Client[Any], session: Session, stored: Stored) -> None:
    with pytest.raises(Aborted):
        commit(client, session, "shop-db", [pay("refused")], **LONG)
    with pytest.raises(UsageError, match="no open transaction"):
        commit(client, session, "shop-db", [pay()], **LONG)
    session.get(Note, "order")
    with pytest.raises(DBAPIError, match="written nothing"):
        commit(client, session, "shop-db", [pay()], **LONG)
    assert stored() == NOTHING


@pytest.mark.usefixtures("django_database")
def test_django_savepoints_and_hooks_work_as_usual(client: Client[Any], stored: Stored) -> None:
    from django.db import transaction

    from assent_tx.django import atomic

    seen = []
    with atomic(client, "shop-db", **LONG) as submission:
        django_insert("order")
        transaction.on_commit(lambda: seen.append(stored()))
        with suppress(KeyError), transaction.atomic():
            submission.add(pay("discarded"))
            raise KeyError
        submission.add(pay())
    assert seen == [BOTH]
    with pytest.raises(UsageError, match="had ended"):
        submission.add(pay())
    with pytest.raises(UsageError, match="outermost"), transaction.atomic(), atomic(client, "shop-db"):
        django_insert("nested")
    with suppress(KeyError), atomic(client, "shop-db") as failing:
        django_insert("failed")
        failing.add(pay())
        raise KeyError
    with atomic(client, "shop-db"):
        django_insert("plain")
    assert stored() == (["order", "plain"], ["paid"])


@pytest.mark.usefixtures("django_database")
def test_django_hooks_run_if_only_the_reply_to_the_commit_is_lost(
    client: Client[Any], stored: Stored, monkeypatch: pytest.MonkeyPatch
) -> None:
    from django.db import OperationalError, connections, transaction

    from assent_tx.django import atomic

    def lose_reply() -> None:
        real_commit()
        raise OperationalError("the connection is lost")

    seen, real_commit = [], connections["default"]._commit
    monkeypatch.setattr(connections["default"], "_commit", lose_reply)
    with atomic(client, "shop-db", **LONG) as submission:
        django_insert("order")
        transaction.on_commit(lambda: seen.append(stored()))
        submission.add(pay())
    assert seen == [BOTH]


@pytest.mark.usefixtures("django_database")
def test_django_example_of_the_guide(client: Client[Any], stored: Stored) -> None:
    example = guide_example("orders.py")
    example.update(assent=client, Operation=lambda *_: pay())
    mails = []
    order = SimpleNamespace(cart_id=uuid.uuid4(), price=70, save=lambda: django_insert("order"))
    order.send_confirmation = lambda: mails.append(stored())
    example["place"](order)
    assert (stored(), mails) == (BOTH, [BOTH])


@pytest.mark.usefixtures("django_database")
def test_django_sends_a_payload_as_it_was_added(client: Client[Any], stored: Stored) -> None:
    from assent_tx.django import atomic

    with atomic(client, "shop-db", **LONG) as submission:
        django_insert("order")
        reused = pay()
        submission.add(reused)
        reused.payload["text"] = "changed"
    assert stored() == BOTH
