"""With return_early, a local commit returns after its COMMIT, and the check is requested in the background."""

import asyncio
import json
import logging
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import Any

import pytest
from local_commits import BOTH, LONG, Note, Stored, django_insert, pay
from sqlalchemy import Engine, event
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session
from support import eventually, wsgi_server

from assent_tx import AsyncClient, Client, Replayed, Transaction, _nodes, _return_early
from assent_tx.django import atomic
from assent_tx.sqlalchemy import async_commit, commit


@dataclass
class Node:
    """A scripted coordinator, whose checks end with `state` once `respond` is set."""

    url: str = ""
    state: str = "committed"
    respond: threading.Event = field(default_factory=threading.Event)
    requested: set[str] = field(default_factory=set)
    checked: set[str] = field(default_factory=set)

    def __call__(self, environ: dict[str, Any], start: Callable[..., object]) -> list[bytes]:
        path, body = environ["PATH_INFO"].split("/"), environ["wsgi.input"].read(int(environ["CONTENT_LENGTH"] or 0))
        reply: dict[str, Any] = {}
        if path[-1] == "transactions":
            reply = {"id": json.loads(body)["id"], "state": "preparing", "mark": {"sql": "SELECT 1"}}
        elif path[-1] == "commit":
            self.requested.add(path[-2])
            self.respond.wait(120)
            self.checked.add(path[-2])
            reply = {"id": path[-2], "state": self.state}
        start("200 Scripted", [("Assent-Cluster", "scripted")])
        return [json.dumps(reply).encode()]


@pytest.fixture(autouse=True)
def patience(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_return_early, "_TIMEOUT", 120)
    monkeypatch.setattr(_nodes, "_PATIENCE", 120)


@pytest.fixture
def node() -> Iterator[Node]:
    node = Node()
    with wsgi_server(node) as server:
        node.url = server.url
        yield node
        node.respond.set()


def place(client: Client[Any], engine: Engine, note: str | None = None, **options: Any) -> Transaction:
    with Session(engine) as session:
        session.begin()
        if note:
            session.add(Note(text=note))
        return commit(client, session, "shop-db", [pay()], **LONG, **options)


def test_an_order_is_paid_once_although_its_retry_follows_at_once(
    endpoints: list[str], engine: Engine, stored: Stored
) -> None:
    with Client[Any](endpoints, return_early=True) as client:
        transaction = place(client, engine, "order", idempotency_key="early/1")
        assert (transaction.state, transaction.committed) == ("committing", True)
        with pytest.raises(Replayed):
            place(client, engine, "again", idempotency_key="early/1")
    assert stored() == BOTH


def test_a_call_waits_while_no_slot_is_free(node: Node, engine: Engine, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_return_early, "_SLOTS", 2)
    with Client[Any]([node.url], return_early=True) as client, ThreadPoolExecutor() as threads:
        assert [place(client, engine).state for _ in range(2)] == ["committing"] * 2
        third = threads.submit(place, client, engine)
        eventually(lambda: len(node.requested) == 3)
        node.respond.set()
        assert third.result().state == "committed"
        eventually(lambda: place(client, engine).state == "committing")


def test_a_failed_commit_waits_for_the_check(node: Node, engine: Engine) -> None:
    node.state = "aborted"
    node.respond.set()
    with Client[Any]([node.url], return_early=True) as client, engine.connect() as connection:

        @event.listens_for(connection, "commit")
        def fail(_: object) -> None:
            raise ConnectionError("lost")

        with Session(connection) as session:
            session.begin()
            with pytest.raises(ConnectionError):
                commit(client, session, "shop-db", [pay()], **LONG)
        assert node.checked


@pytest.mark.usefixtures("django_database", "notes")
def test_close_waits_for_the_check_and_a_lost_commit_is_logged(node: Node, caplog: pytest.LogCaptureFixture) -> None:
    node.state = "aborted"
    with Client[Any]([node.url], return_early=True) as client:
        with atomic(client, "shop-db", **LONG) as submission:
            django_insert("order")
            submission.add(pay())
        assert submission.transaction
        assert not node.checked
        node.respond.set()
    (error,) = [record.getMessage() for record in caplog.records if record.levelno == logging.ERROR]
    assert "the local COMMIT succeeded" in error
    assert submission.transaction.id in error


def test_a_call_after_close_waits_for_the_check(node: Node, engine: Engine) -> None:
    node.respond.set()
    with Client[Any]([node.url], return_early=True) as client:
        client.close()
        assert place(client, engine).state == "committed"


def test_a_silent_coordinator_does_not_block_close(
    node: Node, engine: Engine, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(_return_early, "_TIMEOUT", 0.2)
    with Client[Any]([node.url], return_early=True) as client:
        transaction = place(client, engine)
    assert not node.checked
    eventually(lambda: f"cannot confirm the local commit {transaction.id}" in caplog.text)


def test_the_request_outlives_the_callers_event_loop(node: Node, engine: Engine) -> None:
    client = AsyncClient[Any]([node.url], return_early=True)

    async def order() -> Transaction:
        async_engine = create_async_engine(engine.url.set(drivername="postgresql+psycopg"))
        try:
            async with AsyncSession(async_engine) as session:
                await session.begin()
                return await async_commit(client, session, "shop-db", [pay()], **LONG)
        finally:
            await async_engine.dispose()
            await client._io.close()

    transaction = asyncio.run(order())
    assert transaction.state == "committing"
    node.respond.set()
    asyncio.run(client.aclose())
    assert node.checked == {transaction.id}


FORKING = """
import os, sys
from sqlalchemy import NullPool, create_engine
from sqlalchemy.orm import Session
from assent_tx import Client, Operation, _return_early
from assent_tx.sqlalchemy import commit

_return_early._SLOTS, _return_early._TIMEOUT = 1, 120
client, engine = Client([sys.argv[1]], return_early=True), create_engine(sys.argv[2], poolclass=NullPool)

def place():
    with Session(engine) as session:
        session.begin()
        print(commit(client, session, "shop-db", [Operation("till", 1)], deadline=120).state, flush=True)

place()
if os.fork() == 0:
    place()
"""


def test_a_forked_worker_has_its_own_slots_and_exits_only_after_its_request(node: Node, database: str) -> None:
    node.state = "aborted"
    command = [sys.executable, "-c", FORKING, node.url, database]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        assert process.stdout
        states = [process.stdout.readline() for _ in range(2)]
        node.respond.set()
        _, errors = process.communicate(timeout=120)
    assert states == ["committing\n"] * 2
    assert errors.count("a local commit is lost") == 2
