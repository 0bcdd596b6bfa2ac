"""An operation is submitted if and only if the local work around it survives.

Each step of a random program stores a note and adds an operation with the same text, so the database is the oracle.
"""

import asyncio
import itertools
import random
import uuid
from abc import ABC, abstractmethod
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from typing import Any

import pytest
from local_commits import BOTH, LONG, NOTHING, Note, Stored, django_execute, django_insert, pay
from sqlalchemy import Engine, text
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session
from sqlalchemy.util import await_only
from support import driver_url

from assent_tx import AsyncClient, Client, UsageError
from assent_tx.sqlalchemy import add, async_add, async_commit, commit
from assent_tx.testing import AsyncRecorder, Recorder

SEEDS = range(48)
CONCURRENT = 4


class Undo(Exception):
    pass


def hides_statements(seed: int) -> bool:
    """Some programs also use the driver's own cursor, which the SDK cannot see."""
    return seed % 4 == 3


class Program(ABC):
    def __init__(self, run: str, seed: int):
        self.prefix, self.random = f"{run}/{seed}/", random.Random(seed)
        self.hides_statements = hides_statements(seed)
        self._numbers = itertools.count()

    @abstractmethod
    def store_and_add(self, note: str) -> None: ...

    @abstractmethod
    def nest(self, work: Callable[[], None], undo: bool) -> None:
        """Run work in one of the framework's kinds of savepoint."""

    @abstractmethod
    def execute(self, statement: str) -> None: ...

    @abstractmethod
    def driver(self) -> Any: ...

    def _plain(self, statement: str) -> None:
        statement = self.random.choice([str, str.lower, "{};".format, "\n{} /* tagged */".format])(statement)
        if self.hides_statements and self.random.random() < 0.3:
            with closing(self.driver().cursor()) as cursor:
                cursor.execute(statement)
        else:
            self.execute(statement)

    def run(self, depth: int = 0) -> None:
        names: list[str] = []  # the plain savepoints of this level
        for _ in range(self.random.randint(1, 12 - 3 * depth)):
            step = self.random.choice(["add", "add", "nest", "set", "set", "rollback", "release"])
            if step == "nest" and depth < 3:
                self.nest(lambda: self.run(depth + 1), undo=self.random.random() < 0.4)
            elif step == "set":
                name = f"Plain_{depth}_{self.random.randrange(3)}"
                names = [each for each in names if each != name] + [name]
                self._plain(f"SAVEPOINT {name}")
            elif step == "rollback" and names:
                del names[self.random.randrange(len(names)) + 1 :]
                self._plain(f"{self.random.choice(['ROLLBACK TO', 'ROLLBACK WORK TO SAVEPOINT'])} {names[-1]}")
            elif step == "release" and names:
                del names[self.random.randrange(len(names)) + 1 :]
                self._plain(f"RELEASE SAVEPOINT {names.pop()}")
            else:
                self.store_and_add(f"{self.prefix}{next(self._numbers)}")


class SessionProgram(Program):
    session: Session

    def store_and_add(self, note: str) -> None:
        self.session.add(Note(text=note))
        add(self.session, pay(note))

    def nest(self, work: Callable[[], None], undo: bool) -> None:
        if self.random.random() < 0.5:
            savepoint = self.session.begin_nested()
            work()
            savepoint.rollback() if undo else savepoint.commit()
            return
        with suppress(Undo), self.session.begin_nested():
            work()
            if undo:
                raise Undo

    def execute(self, statement: str) -> None:
        self.session.execute(text(statement))

    def driver(self) -> Any:
        return self.session.connection().connection


class AsyncProgram(SessionProgram):
    """Runs in the greenlet of `run_sync`."""

    async_session: AsyncSession

    def store_and_add(self, note: str) -> None:
        self.session.add(Note(text=note))
        await_only(asyncio.ensure_future(async_add(self.async_session, pay(note))))


class DjangoProgram(Program):
    using: str

    def store_and_add(self, note: str) -> None:
        from assent_tx.django import current_submission

        django_insert(note, self.using)
        submission = current_submission(self.using)
        if self.random.random() < 0.2 and not (self.hides_statements and self.using == "maria"):
            with ThreadPoolExecutor() as threads:
                threads.submit(submission.add, pay(note)).result()
        else:
            submission.add(pay(note))

    def nest(self, work: Callable[[], None], undo: bool) -> None:
        from django.db import transaction

        from assent_tx.django import atomic

        kind = self.random.choice(["manual", "flag", "exception", "joined"])
        if kind == "manual":
            savepoint = transaction.savepoint(self.using)
            work()
            (transaction.savepoint_rollback if undo else transaction.savepoint_commit)(savepoint, self.using)
            return
        inner = atomic(Recorder(), "shop-db", using=self.using) if kind == "joined" else transaction.atomic(self.using)
        with suppress(Undo), inner:
            work()
            if undo and kind != "flag":
                raise Undo
            transaction.set_rollback(undo, self.using)

    def execute(self, statement: str) -> None:
        django_execute(statement, using=self.using)

    def driver(self) -> Any:
        from django.db import connections

        return connections[self.using].connection


def in_threads(place: Callable[[int], None], seeds: range, may_give_up: bool = False) -> None:
    def attempt(seed: int) -> None:
        try:
            place(seed)
        except UsageError as error:
            if not (may_give_up and hides_statements(seed) and "cannot tell" in str(error)):
                raise AssertionError(f"seed {seed}") from error

    with ThreadPoolExecutor(CONCURRENT) as threads:
        list(threads.map(attempt, seeds))


def with_sessions(client: Client[Any], engine: Engine, run: str, seeds: range) -> None:
    def place(seed: int) -> None:
        program = SessionProgram(run, seed)
        with Session(engine) as program.session:
            program.run()
            commit(client, program.session, "shop-db", **LONG)

    in_threads(place, seeds, may_give_up=engine.dialect.name == "mysql")


def with_django(client: Client[Any], using: str, run: str, seeds: range) -> None:
    from django.db import connections

    from assent_tx.django import atomic

    def place(seed: int) -> None:
        program = DjangoProgram(run, seed)
        program.using = using
        with closing(connections[using]), atomic(client, "shop-db", using=using, **LONG):
            program.run()

    in_threads(place, seeds, may_give_up=using == "maria")


def with_asyncio(client: AsyncClient[Any], database: str, driver: str, run: str, seeds: range) -> None:
    engine = create_async_engine(driver_url(database, driver), pool_size=CONCURRENT, max_overflow=0, pool_timeout=600)

    async def place(seed: int) -> None:
        program = AsyncProgram(run, seed)
        async with AsyncSession(engine) as program.async_session:
            program.session = program.async_session.sync_session
            await program.async_session.run_sync(lambda _: program.run())
            await async_commit(client, program.async_session, "shop-db", **LONG)

    async def main() -> None:
        async with client:
            await asyncio.gather(*map(place, seeds))
        await engine.dispose()

    asyncio.run(main())


def assert_recorded(recorder: Recorder | AsyncRecorder, engine: Engine, run: str) -> None:
    """A difference names its seed."""
    with engine.connect() as connection:
        kept = connection.scalars(text("SELECT text FROM note WHERE text LIKE :run"), {"run": f"{run}/%"}).all()
    assert len(kept) > len(SEEDS)
    assert sorted(op.payload["text"] for each in recorder.submissions for op in each.operations) == sorted(kept)


@pytest.fixture
def run() -> str:
    return uuid.uuid4().hex


@pytest.mark.parametrize("server", ["engine", "maria"])
def test_random_programs_with_a_session(server: str, request: Any, run: str) -> None:
    engine, recorder = request.getfixturevalue(server), Recorder()
    with_sessions(recorder, engine, run, SEEDS)
    assert_recorded(recorder, engine, run)


@pytest.mark.parametrize("driver", ["asyncpg", "psycopg"])
def test_random_programs_with_asyncio(driver: str, database: str, engine: Engine, run: str) -> None:
    recorder = AsyncRecorder()
    with_asyncio(recorder, database, driver, run, SEEDS)
    assert_recorded(recorder, engine, run)


@pytest.mark.usefixtures("django_maria")
@pytest.mark.parametrize(("using", "server"), [("default", "engine"), ("maria", "maria")])
def test_random_programs_with_django(using: str, server: str, request: Any, run: str) -> None:
    engine, recorder = request.getfixturevalue(server), Recorder()
    with_django(recorder, using, run, SEEDS)
    assert_recorded(recorder, engine, run)


@pytest.mark.parametrize("way", ["sqlalchemy", "asyncpg", "django"])
def test_random_programs_pay_for_what_they_store(
    way: str, request: Any, endpoints: list[str], database: str, engine: Engine, stored: Stored, run: str
) -> None:
    seeds = range(len(SEEDS), len(SEEDS) + 8)
    with Client(endpoints) as client:
        if way == "django":
            request.getfixturevalue("django_database")
            with_django(client, "default", run, seeds)
        elif way == "asyncpg":
            with_asyncio(AsyncClient(endpoints), database, way, run, seeds)
        else:
            with_sessions(client, engine, run, seeds)
    kept, paid = stored()
    assert kept
    assert paid == kept


@pytest.mark.usefixtures("django_database")
def test_django_adds_where_it_cannot_run_a_statement(client: Client[Any], stored: Stored) -> None:
    from django.db import IntegrityError, transaction

    from assent_tx.django import atomic

    async def add_in_event_loop() -> None:
        submission.add(pay())

    with atomic(client, "shop-db", **LONG) as submission:
        django_insert("order")
        with transaction.atomic():
            with suppress(IntegrityError), transaction.atomic(savepoint=False):
                django_insert("order")
            submission.add(pay("in a broken block"))
        asyncio.run(add_in_event_loop())
    assert stored() == BOTH


@pytest.mark.usefixtures("django_database")
def test_django_rolls_back_silently_unless_operations_are_lost(client: Client[Any], stored: Stored) -> None:
    from django.db import transaction

    from assent_tx.django import atomic

    def roll_back(undo_first: bool) -> None:
        with atomic(client, "shop-db", **LONG) as submission:
            django_insert("order")
            with transaction.atomic():
                submission.add(pay())
                transaction.set_rollback(undo_first)
            transaction.set_rollback(True)

    roll_back(undo_first=True)
    with pytest.raises(UsageError, match="set_rollback"):
        roll_back(undo_first=False)
    assert stored() == NOTHING
