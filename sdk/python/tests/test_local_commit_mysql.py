"""After a deadlock, MySQL and MariaDB continue in a new transaction, which must not decide for the lost one."""

import os
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any, TypeAlias

import pymysql
import pytest
from sqlalchemy import Engine, create_engine, make_url, text
from sqlalchemy.orm import Session

from assent_tx import Client, Operation
from assent_tx.sqlalchemy import commit

LONG: Any = {"timeout": 600, "idle_timeout": 600, "deadline": 120}
PAY = Operation("shop-db", {"statements": [{"sql": "INSERT INTO note VALUES (gen_random_uuid())"}]})

Execute: TypeAlias = Callable[[str], object]
Work: TypeAlias = Callable[[Execute], object]


def new_order() -> str:
    return f"INSERT INTO orders VALUES ('{uuid.uuid4()}')"


@pytest.fixture(scope="module")
def maria(assent_coordinator: Any) -> Iterator[Engine]:
    url = os.environ["ASSENT_TEST_MARIADB_DSN"]
    assent_coordinator.start_agent("maria", url)
    engine = create_engine(make_url(url).set(drivername="mysql+pymysql"))
    with engine.begin() as connection:
        connection.exec_driver_sql("CREATE TABLE IF NOT EXISTS orders (id varchar(36) PRIMARY KEY)")
    yield engine
    engine.dispose()


@pytest.fixture
def with_sqlalchemy(client: Client[Any], maria: Engine) -> Callable[[Work], None]:
    def place(work: Work) -> None:
        with Session(maria) as session:
            session.execute(text("SAVEPOINT assent_begun"))
            work(lambda statement: session.execute(text(statement)))
            commit(client, session, "maria", [PAY], **LONG)

    return place


@pytest.fixture
def with_django(client: Client[Any], maria: Engine, django_database: None) -> Iterator[Callable[[Work], None]]:
    from django.db import ConnectionHandler, connections

    from assent_tx.django import atomic

    def place(work: Work) -> None:
        with atomic(client, "maria", using="maria", **LONG) as submission, connections["maria"].cursor() as cursor:
            submission.add(PAY)
            work(cursor.execute)

    pymysql.install_as_MySQLdb()
    url = maria.url
    address = {"NAME": url.database, "USER": url.username, "PASSWORD": url.password, "HOST": url.host, "PORT": url.port}
    settings = {"default": {}, "maria": {"ENGINE": "django.db.backends.mysql", **address}}
    connections["maria"] = ConnectionHandler(settings)["maria"]
    yield place
    connections["maria"].close()
    del connections["maria"]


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
