"""After a deadlock, MySQL and MariaDB continue in a new transaction, which must not decide for the lost one."""

import functools
import uuid
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any

import pytest
from local_commits import LONG, django_execute
from pymysql.cursors import SSCursor
from sqlalchemy import Engine, text
from sqlalchemy.orm import Session

from assent_tx import Client, Operation, UsageError
from assent_tx.sqlalchemy import commit, reserve_first

pytestmark = pytest.mark.usefixtures("maria_agent")

PAY = Operation("shop-db", {"statements": [{"sql": "INSERT INTO note VALUES (gen_random_uuid())"}]})

type Execute = Callable[[str], object]
type Work = Callable[[Execute], object]
type Place = Callable[..., None]


def new_order() -> str:
    return f"INSERT INTO orders VALUES ('{uuid.uuid4()}')"


@pytest.fixture
def with_sqlalchemy(client: Client[Any], maria: Engine) -> Place:
    def place(work: Work, before_commit: Work | None = None) -> None:
        with Session(maria) as session:
            session.execute(text("SAVEPOINT assent_begun"))
            execute = session.connection().exec_driver_sql
            work(execute)
            callback = (lambda _: before_commit(execute)) if before_commit else None
            commit(client, session, "maria", [PAY], before_commit=callback, **LONG)

    return place


@pytest.fixture
def with_django(client: Client[Any], django_maria: None) -> Place:
    from assent_tx.django import atomic

    execute = functools.partial(django_execute, using="maria")

    def place(work: Work, before_commit: Work | None = None) -> None:
        with atomic(client, "maria", using="maria", **LONG) as submission:
            submission.add(PAY)
            if before_commit:
                submission.before_commit(lambda _: before_commit(execute))
            work(execute)

    return place


@pytest.fixture
def first_with_sqlalchemy(client: Client[Any], maria: Engine) -> Place:
    def place(work: Work) -> None:
        with Session(maria) as session, reserve_first(client, session, "maria", [PAY], **LONG):
            work(session.connection().exec_driver_sql)

    return place


@pytest.fixture
def first_with_django(client: Client[Any], django_maria: None) -> Place:
    from assent_tx import django

    def place(work: Work) -> None:
        with django.reserve_first(client, "maria", [PAY], using="maria", **LONG):
            work(functools.partial(django_execute, using="maria"))

    return place


@pytest.mark.parametrize("way", ["with_sqlalchemy", "with_django", "first_with_sqlalchemy", "first_with_django"])
def test_ignored_deadlock_pays_nothing(way: str, request: Any, maria: Engine, notes: Callable[[], list[str]]) -> None:
    def ignore_deadlock(execute: Execute) -> None:
        ours = new_order()
        theirs = [new_order() for _ in range(20)]  # the smaller transaction is the victim
        execute(ours)
        with maria.connect() as rival, ThreadPoolExecutor() as threads:
            for statement in theirs:
                rival.exec_driver_sql(statement)
            threads.submit(rival.exec_driver_sql, ours)
            with pytest.raises(Exception, match="Deadlock"):
                execute(theirs[0])
        execute(new_order())

    place = request.getfixturevalue(way)
    with pytest.raises(Exception, match="ended its transaction" if way.startswith("first") else "ended early"):
        place(ignore_deadlock)
    assert notes() == []
    place(lambda execute: execute(new_order()))
    assert len(notes()) == 1


@pytest.mark.parametrize("way", ["with_sqlalchemy", "with_django"])
def test_callback_may_write_but_not_undo(way: str, request: Any, maria: Engine, notes: Callable[[], list[str]]) -> None:
    place, order = request.getfixturevalue(way), uuid.uuid4().hex

    def insert(execute: Execute) -> None:
        execute("SAVEPOINT earlier")
        execute(f"INSERT INTO orders VALUES ('{order}')")

    def rename(execute: Execute) -> None:
        with suppress(Exception):  # a failed statement does not end the transaction here
            insert(execute)
        execute(f"UPDATE orders SET id = 'paid{order}' WHERE id = '{order}'")

    for undo in "ROLLBACK TO earlier", "ROLLBACK":
        with pytest.raises(UsageError, match="undone earlier work"):
            place(insert, lambda execute, undo=undo: execute(undo))
    assert notes() == []
    place(insert, rename)
    with maria.connect() as connection:
        assert connection.scalars(text(f"SELECT id FROM orders WHERE id LIKE '%{order}'")).all() == [f"paid{order}"]
    assert len(notes()) == 1


@pytest.mark.usefixtures("django_maria")
def test_django_adds_while_it_streams_rows(client: Client[Any], notes: Callable[[], list[str]]) -> None:
    from django.db import connections

    from assent_tx.django import atomic

    with atomic(client, "maria", using="maria", **LONG) as submission:
        django_execute(new_order(), using="maria")
        with connections["maria"].connection.cursor(SSCursor) as rows:
            rows.execute("SELECT 1 UNION SELECT 2 UNION SELECT 3")
            for _ in rows:
                submission.add(PAY)
    assert len(notes()) == 3
