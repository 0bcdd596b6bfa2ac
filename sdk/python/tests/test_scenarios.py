"""Runs the scenarios that all SDKs share."""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, closing, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from local_commits import LONG, Stored, pay
from sqlalchemy import Engine
from sqlalchemy.exc import SQLAlchemyError
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session
from sqlalchemy.util import greenlet_spawn
from support import driver_url

from assent_tx import AsyncClient, Client, UsageError
from assent_tx.sqlalchemy import add, async_commit, async_reserve_first, commit, reserve_first
from assent_tx.testing import AsyncRecorder, Recorder

ADAPTERS = ["sqlalchemy+postgres", "sqlalchemy+postgres+asyncpg", "sqlalchemy+mysql", "django+postgres", "django+mysql"]


def read_scenarios(file: str) -> Iterator[dict[str, str]]:
    for block in (Path(__file__).parents[2] / "testdata" / file).read_text().split("\n\n"):
        if fields := [line.partition(":") for line in block.splitlines() if not line.startswith("#")]:
            yield {name: value.strip() for name, _, value in fields}


def selects(selectors: str, adapter: str) -> bool:
    return any(set(selector.split("+")) <= {"all", "python", *adapter.split("+")} for selector in selectors.split())


def cases(file: str) -> list[Any]:
    return [
        pytest.param(adapter, scenario, id=f"{adapter}: {scenario['scenario']}")
        for adapter in ADAPTERS
        for scenario in read_scenarios(file)
        if selects(scenario.get("only", "all"), adapter)
    ]


def numbers(first: str, last: str = "") -> range:
    return range(int(first), int(last or first) + 1)


class Undo(Exception):
    pass


@dataclass
class Adapter:
    execute: Callable[[str], object]
    driver: Any
    nest: Callable[[], AbstractContextManager[Any]]
    add: Callable[[Any], object]
    before_commit: Callable[[Any], object]

    def attempt(self, statement: str) -> None:
        with suppress(Exception):
            self.execute(statement)

    def run(self, steps: Iterator[str]) -> None:
        for step in steps:
            match step.split():
                case ["keep"]:
                    return
                case ["undo"]:
                    raise Undo
                case ["nest"]:
                    with suppress(Undo), self.nest():
                        self.run(steps)
                case ["add" | "insert" | "pay" as verb, *bounds]:
                    for n in numbers(*bounds):
                        if verb != "pay":
                            self.execute(f"INSERT INTO line VALUES ({n})")
                        if verb != "insert":
                            self.add(pay(str(n)))
                case ["fail"]:
                    self.attempt("SELECT missing FROM line")
                case ["hidden", *words]:
                    with closing(self.driver.cursor()) as cursor:
                        cursor.execute(" ".join(words))
                case ["callback", *words]:
                    self.before_commit(lambda _, words=words: self.attempt(" ".join(words)))
                case _:
                    self.execute(step)


def in_session(session: Session, steps: Iterator[str], is_async: bool = False) -> None:
    def before_commit(callback: Callable[[object], None]) -> None:
        add(session, before_commit=partial(greenlet_spawn, callback) if is_async else callback)

    Adapter(
        lambda statement: session.connection().exec_driver_sql(statement),
        session.connection().connection,
        session.begin_nested,
        lambda operation: add(session, operation),
        before_commit,
    ).run(steps)


def with_session(recorder: Recorder, engine: Engine, steps: Iterator[str]) -> None:
    with Session(engine) as session:
        in_session(session, steps)
        commit(recorder, session, "shop-db")


async def with_asyncpg(recorder: AsyncRecorder, database: str, steps: Iterator[str]) -> None:
    engine = create_async_engine(driver_url(database, "asyncpg"))
    try:
        async with AsyncSession(engine) as session:
            await session.run_sync(in_session, steps, is_async=True)
            await async_commit(recorder, session, "shop-db")
    finally:
        await engine.dispose()


def with_django(recorder: Recorder, using: str, steps: Iterator[str]) -> None:
    from django.db import connections, transaction

    from assent_tx.django import atomic

    connection = connections[using]
    with closing(connection), atomic(recorder, "shop-db", using=using) as submission:
        execute, driver = connection.cursor().execute, connection.connection
        Adapter(execute, driver, lambda: transaction.atomic(using), submission.add, submission.before_commit).run(steps)


@pytest.fixture(scope="module", autouse=True)
def drop_lines(engine: Engine, maria: Engine) -> Iterator[None]:
    """Other tests compare all tables of these databases."""
    yield
    for server in engine, maria:
        with server.begin() as connection:
            connection.exec_driver_sql("DROP TABLE IF EXISTS line")


def play(
    adapter: str, scenario: dict[str, str], server: Engine, run: Callable[[Iterator[str]], None]
) -> list[int] | None:
    """Check a scenario's outcome and rows. Return the rows, or None if the call has failed."""
    from django.db import Error

    with server.begin() as connection:
        connection.exec_driver_sql("CREATE TABLE IF NOT EXISTS line (n int PRIMARY KEY)")
        connection.exec_driver_sql("DELETE FROM line")
    outcome = "stored"
    try:
        run(iter(scenario["steps"].split("; ")))
    except UsageError:
        outcome = "rejected"
    except Error, SQLAlchemyError:
        outcome = "failed"

    with server.connect() as connection:
        stored = connection.exec_driver_sql("SELECT n FROM line ORDER BY n").scalars().all()
    wanted = next((each for each in ("rejected", "failed") if selects(scenario.get(each, ""), adapter)), "stored")
    rows = [n for each in scenario["stored"].split() for n in numbers(*each.split("-"))] if wanted == "stored" else []
    assert outcome == wanted
    assert stored == rows or (wanted != "stored" and "COMMIT" in scenario["steps"])
    return rows if wanted == "stored" else None


@pytest.mark.usefixtures("django_maria")
@pytest.mark.parametrize(("adapter", "scenario"), cases("savepoints.txt"))
def test_scenario(adapter: str, scenario: dict[str, str], database: str, engine: Engine, maria: Engine) -> None:
    server = maria if "mysql" in adapter else engine
    recorder = AsyncRecorder() if "asyncpg" in adapter else Recorder()

    def run(steps: Iterator[str]) -> None:
        if isinstance(recorder, AsyncRecorder):
            asyncio.run(with_asyncpg(recorder, database, steps))
        elif "django" in adapter:
            with_django(recorder, "maria" if server is maria else "default", steps)
        else:
            with_session(recorder, server, steps)

    rows = play(adapter, scenario, server, run)
    assert [int(op.payload["text"]) for each in recorder.submissions for op in each.operations] == (rows or [])


def in_reserved_session(session: Session, steps: Iterator[str]) -> None:
    def try_to_add(operation: Any) -> None:
        with suppress(UsageError):
            add(session, operation)

    def execute(statement: str) -> None:
        session.connection().exec_driver_sql(statement)

    Adapter(execute, session.connection().connection, session.begin_nested, try_to_add, pytest.fail).run(steps)


async def reserve_with_asyncpg(client: AsyncClient[Any], database: str, steps: Iterator[str]) -> None:
    engine = create_async_engine(driver_url(database, "asyncpg"))
    try:
        async with client, AsyncSession(engine) as session:  # noqa: SIM117
            async with async_reserve_first(client, session, "shop-db", [pay()], **LONG):
                await session.run_sync(in_reserved_session, steps)
    finally:
        await engine.dispose()


def reserve_with_django(client: Client[Any], service: str, using: str, steps: Iterator[str]) -> None:
    from django.db import connections, transaction

    from assent_tx import django

    def try_to_add(operation: Any) -> None:
        with suppress(UsageError):
            django.current_submission(using).add(operation)

    connection = connections[using]
    with closing(connection), django.reserve_first(client, service, [pay()], using=using, **LONG):
        execute, driver = connection.cursor().execute, connection.connection
        Adapter(execute, driver, lambda: transaction.atomic(using), try_to_add, pytest.fail).run(steps)


@pytest.mark.usefixtures("django_maria", "maria_agent")
@pytest.mark.parametrize(("adapter", "scenario"), cases("reserve_first.txt"))
def test_reserving_first(
    adapter: str,
    scenario: dict[str, str],
    endpoints: list[str],
    database: str,
    engine: Engine,
    maria: Engine,
    stored: Stored,
) -> None:
    """The recorder notices the same mistakes as the mark."""
    server, service, using = (maria, "maria", "maria") if "mysql" in adapter else (engine, "shop-db", "default")

    def run(client: Any, steps: Iterator[str]) -> None:
        if "asyncpg" in adapter:
            asyncio.run(reserve_with_asyncpg(client, database, steps))
        elif "django" in adapter:
            with client:
                reserve_with_django(client, service, using, steps)
        else:
            with client, Session(server) as session, reserve_first(client, session, service, [pay()], **LONG):
                in_reserved_session(session, steps)

    real, recorder = (
        (AsyncClient(endpoints), AsyncRecorder()) if "asyncpg" in adapter else (Client(endpoints), Recorder())
    )
    has_committed = play(adapter, scenario, server, partial(run, real)) is not None
    assert stored()[1] == ["paid"] * has_committed
    play(adapter, scenario, server, partial(run, recorder))
    assert [each.operations for each in recorder.submissions] == [[pay()]] * has_committed
