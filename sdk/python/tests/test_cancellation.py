"""Cancels a loan of programs/library.py at every step, and retries it with the same idempotency key.

The transactions' timeouts are far longer than a retry waits for its key, so no timeout can help it.
"""

import asyncio
import itertools
import runpy
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import httpx2
import pytest
from sqlalchemy import Engine, event
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from support import eventually, free_ports, query, wsgi_server

from assent_tx import AsyncClient, AsyncTx, Client, Replayed, new_id
from assent_tx.sqlalchemy import AsyncSQLAlchemy, SQLAlchemy

LONG: Any = {"timeout": 600, "idle_timeout": 600, "deadline": 120, "locks": "readers/1"}


class Steps:
    """Counts the moments before and after each request and statement of a call, and cancels it at one of them."""

    def __init__(self, http: httpx2.Client):
        self.url = ""
        self.canceled_at: list[str] = []
        self._http, self._left, self._ended = http, 0, threading.Event()

    def arm(self, step: int, cancel: Callable[[], object]) -> None:
        self._left, self._cancel, self._ended = step, cancel, threading.Event()

    def disarm(self) -> None:
        self._left = 0
        self._ended.set()

    def _cancels(self, name: str) -> bool:
        self._left -= 1
        if self._left != 0:
            return False
        self.canceled_at.append(name)
        self._cancel()
        return True

    def count_statements(self, engine: Engine) -> None:
        def count(_: object, cursor: object, statement: str, *rest: object) -> None:
            self._cancels("PREPARE" if "PREPARE TRANSACTION" in statement else statement.split()[0])  # ends a script

        for name in "before_cursor_execute", "after_cursor_execute":
            event.listen(engine, name, count)

    def proxy(self, environ: dict[str, Any], start_response: Callable[..., object]) -> list[bytes]:
        path, ended = environ["PATH_INFO"], self._ended
        body = environ["wsgi.input"].read(int(environ.get("CONTENT_LENGTH") or 0))
        name = path.rpartition("/")[2]
        counts = name in ("transactions:begin", "operations", "commit")
        if not (counts and self._cancels(name)):
            response = self._http.request(environ["REQUEST_METHOD"], path, content=body)
            if not (counts and self._cancels(name)):
                start_response(f"{response.status_code} OK", [("Assent-Cluster", response.headers["Assent-Cluster"])])
                return [response.content]
        ended.wait()
        start_response("502 Bad Gateway", [])
        return []


@pytest.fixture
def steps(endpoints: list[str]) -> Iterator[Steps]:
    headers = {"Content-Type": "application/json"}
    with httpx2.Client(base_url=endpoints[0], headers=headers, trust_env=False, timeout=120) as http:
        steps = Steps(http)
        with wsgi_server(steps.proxy) as server:
            steps.url = server.url
            yield steps


@pytest.fixture
def library(database: str, engine: Engine, endpoints: list[str], monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    address = f"127.0.0.1:{free_ports(1)[0]}"
    monkeypatch.setenv("DATABASE_URL", database)
    monkeypatch.setenv("ASSENT_URL", endpoints[0])
    monkeypatch.setenv("APP_URL", f"http://{address}")
    monkeypatch.setenv("BOOKS_SERVICE", f"books-{new_id()}")
    library = SimpleNamespace(**runpy.run_path(str(Path(__file__).parent / "programs/library.py")))
    library.Base.metadata.create_all(engine)
    for table in "reader", "book":
        query(database, f"INSERT INTO {table} (id, loans, visits) VALUES (1, 0, 0)")
    library.books.start(listen=address)
    library.books.wait_registered(120)
    yield library
    library.Base.metadata.drop_all(engine)  # other tests share the database
    library.books.stop()


def check_each_loan_committed_once(steps: Steps, database: str, loans: int) -> None:
    assert {"transactions:begin", "operations", "UPDATE", "PREPARE", "commit"} <= set(steps.canceled_at)
    eventually(lambda: not query(database, "SELECT 1 FROM pg_prepared_xacts WHERE database = current_database()"))
    assert query(database, "SELECT loans FROM reader UNION ALL SELECT loans FROM book") == [loans, loans]


def test_an_interrupted_loan_commits_once_when_it_is_retried(library: Any, steps: Steps, database: str) -> None:
    def borrow(tx: Any) -> None:
        library.borrow.__wrapped__(tx, library.Loan(reader=1, book=1))

    engine = library.sessions.kw["bind"].execution_options()  # a copy, whose listeners skip the participant
    steps.count_statements(engine)
    caller = threading.get_ident()
    previous = signal.signal(signal.SIGUSR1, signal.default_int_handler)
    with Client([steps.url], own=SQLAlchemy(engine, service="shop-db")) as client:
        for step in itertools.count(1):
            key = new_id()
            with suppress(KeyboardInterrupt):
                steps.arm(step, lambda: signal.pthread_kill(caller, signal.SIGUSR1))
                client.run(borrow, idempotency_key=key, **LONG)
            steps.disarm()
            with suppress(Replayed):
                client.run(borrow, idempotency_key=key, **LONG)
            if len(steps.canceled_at) < step:
                break
    signal.signal(signal.SIGUSR1, previous)
    check_each_loan_committed_once(steps, database, step)
    engine.dispose()


def test_a_canceled_loan_commits_once_when_it_is_retried(library: Any, steps: Steps, database: str) -> None:
    async def borrow(tx: AsyncTx[AsyncSession]) -> None:
        await tx.defer(library.books.name, {"op": "lend", "reader": 1, "book": 1})
        (await tx.db.get(library.Reader, 1)).loans += 1

    async def cancel_and_retry(client: AsyncClient[AsyncSession], step: int) -> None:
        key = new_id()
        call = asyncio.create_task(client.run(borrow, idempotency_key=key, **LONG))
        steps.arm(step, lambda: call.get_loop().call_soon_threadsafe(call.cancel))
        with suppress(asyncio.CancelledError):
            await call
        steps.disarm()
        with suppress(Replayed):
            await client.run(borrow, idempotency_key=key, **LONG)

    async def main() -> int:
        async with AsyncClient([steps.url], own=AsyncSQLAlchemy(engine, service="shop-db")) as client:
            for step in itertools.count(1):
                await cancel_and_retry(client, step)
                if len(steps.canceled_at) < step:
                    break
        assert engine.pool.checkedout() == 0
        await engine.dispose()
        return step

    engine = create_async_engine(database.replace("postgresql:", "postgresql+psycopg:"))
    steps.count_statements(engine.sync_engine)
    check_each_loan_committed_once(steps, database, asyncio.run(main()))
