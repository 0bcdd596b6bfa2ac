"""After a deadlock, MySQL and MariaDB continue in a new transaction, which must not decide for the lost one."""

import os
import uuid
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any, TypeAlias

import pytest
from local_commits import LONG
from sqlalchemy import Engine, text
from sqlalchemy.orm import Session

from assent_tx import Client, Operation
from assent_tx.sqlalchemy import commit

PAY = Operation("shop-db", {"statements": [{"sql": "INSERT INTO note VALUES (gen_random_uuid())"}]})

Execute: TypeAlias = Callable[[str], object]
Work: TypeAlias = Callable[[Execute], object]


def new_order() -> str:
    return f"INSERT INTO orders VALUES ('{uuid.uuid4()}')"


@pytest.fixture(scope="module", autouse=True)
def agent(assent_coordinator: Any) -> None:
    assent_coordinator.start_agent("maria", os.environ["ASSENT_TEST_MARIADB_DSN"])


@pytest.fixture
def with_sqlalchemy(client: Client[Any], maria: Engine) -> Callable[[Work], None]:
    def place(work: Work) -> None:
        with Session(maria) as session:
            session.execute(text("SAVEPOINT assent_begun"))
            work(lambda statement: session.execute(text(statement)))
            commit(client, session, "maria", [PAY], **LONG)

    return place


@pytest.fixture
def with_django(client: Client[Any], django_maria: None) -> Callable[[Work], None]:
    from django.db import connections

    from assent_tx.django import atomic

    def place(work: Work) -> None:
        with atomic(client, "maria", using="maria", **LONG) as submission, connections["maria"].cursor() as cursor:
            submission.add(PAY)
            work(cursor.execute)

    return place


@pytest.mark.parametrize("way", ["with_sqlalchemy", "with_django"])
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
    with pytest.raises(Exception, match="ended early"):
        place(ignore_deadlock)
    assert notes() == []
    place(lambda execute: execute(new_order()))
    assert len(notes()) == 1
