"""With fail_fast, an outage of Assent does not use up the application's connections."""

import json
import threading
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import Any

import pytest
from local_commits import BOTH, LONG, Note, Stored, django_execute, django_insert, pay
from sqlalchemy import Engine
from sqlalchemy.orm import Session
from support import Agent, eventually, free_ports, temporary_database, wsgi_server

from assent_tx import (
    Aborted,
    Client,
    Operation,
    OutcomeUnknown,
    Rejected,
    _breaker,
    _local_commit,
    _nodes,
    _overload,
    _tx,
)
from assent_tx._nodes import Nodes
from assent_tx.sqlalchemy import commit

type Reply = tuple[int, dict[str, Any]]
type Place = Callable[..., Any]


def rejection(status: int, reason: str, **metadata: str) -> Reply:
    return status, {"message": "scripted", "details": [{"domain": "assent", "reason": reason, "metadata": metadata}]}


def ready(submission: dict[str, Any]) -> Reply:
    return 200, {"id": submission["id"], "state": "preparing", "mark": {"sql": "SELECT 1"}}


@dataclass
class Node:
    """A scripted coordinator. Each submission takes one second of the breaker's clock."""

    url: str = ""
    now: float = 1000
    respond: Callable[[dict[str, Any]], Reply] = ready
    submissions: list[dict[str, Any]] = field(default_factory=list)
    verbs: list[str] = field(default_factory=list)
    commit_state: str = "committed"

    def monotonic(self) -> float:
        return self.now

    def __call__(self, environ: dict[str, Any], start: Callable[..., object]) -> list[bytes]:
        path, body = environ["PATH_INFO"].split("/"), environ["wsgi.input"].read(int(environ["CONTENT_LENGTH"] or 0))
        reply: Reply = 200, {}
        if path[-1] == "transactions":
            self.now += 1
            self.submissions.append(json.loads(body))
            reply = self.respond(self.submissions[-1])
        elif path[-1] != "cluster":
            self.verbs.append(path[-1])
            reply = 200, {"id": path[-2], "state": self.commit_state if path[-1] == "commit" else "aborted"}
        start(f"{reply[0]} Scripted", [("Assent-Cluster", "scripted")])
        return [json.dumps(reply[1]).encode()]

    def fail(self, *replies: Reply) -> None:
        """Give these replies, and then recover."""
        left = list(replies)
        self.respond = lambda submission: left.pop(0) if left else ready(submission)


@pytest.fixture
def node(monkeypatch: pytest.MonkeyPatch) -> Iterator[Node]:
    node = Node()
    monkeypatch.setattr(_breaker, "time", node)
    monkeypatch.setattr(_breaker, "_MIN_ATTEMPT", 120)
    monkeypatch.setattr(_nodes, "_PATIENCE", 120)
    monkeypatch.setattr(_tx, "_CANCELED_WAIT", 120)
    with wsgi_server(node) as server:
        node.url = server.url
        yield node


def place_with(client: Client[Any], engine: Engine, op: Operation, note: str = "order") -> Any:
    with Session(engine) as session:
        session.add(Note(text=note))
        return commit(client, session, "shop-db", [op], **LONG)


@pytest.fixture
def place(node: Node, engine: Engine, notes: Callable[[], list[str]]) -> Iterator[Place]:
    with Client[Any]([node.url], fail_fast=True) as client:
        yield lambda: place_with(client, engine, pay(), str(uuid.uuid4()))


NO_LEADER = rejection(503, "NOT_READY")


def test_failover_is_invisible(node: Node, place: Place) -> None:
    for _ in range(2):
        node.fail(*[NO_LEADER] * 4)
        assert place().committed


def test_outage_fails_at_once_and_one_call_probes(node: Node, place: Place, notes: Callable[[], list[str]]) -> None:
    def attempts_of_a_failure() -> int:
        before = len(node.submissions)
        with pytest.raises(Rejected, match="NOT_READY") as error:
            place()
        assert error.value.metadata["cause"] == "coordinator_down"
        return len(node.submissions) - before

    node.respond = lambda _: NO_LEADER
    assert [attempts_of_a_failure(), attempts_of_a_failure()] == [5, 0]
    node.now += 1
    assert [attempts_of_a_failure(), attempts_of_a_failure()] == [1, 0]
    assert (notes(), node.verbs) == ([], ["rollback"] * 2)  # a proxy may have repeated the calls that were sent

    probing, recovered = threading.Event(), threading.Event()

    def recover(submission: dict[str, Any]) -> Reply:
        probing.set()
        recovered.wait(120)
        return ready(submission)

    node.respond = recover
    node.now += 1
    with ThreadPoolExecutor() as threads:
        probe = threads.submit(place)
        assert probing.wait(120)
        try:
            assert attempts_of_a_failure() == 0
        finally:
            recovered.set()
        assert probe.result().committed
    assert place().committed


def test_calls_that_give_up_early_add_up(node: Node, place: Place) -> None:
    node.respond = lambda _: rejection(500, "INTERNAL")  # it is not retried, like an attempt that meets the deadline
    for _ in range(4):
        with pytest.raises(Rejected, match="INTERNAL"):
            place()
    node.now += 6  # the coordinator may have worked meanwhile
    for reason in ["INTERNAL"] * 4 + ["NOT_READY"]:
        with pytest.raises(Rejected, match=reason):
            place()
    assert node.verbs == ["rollback"] * 9  # each may have arrived


def test_waiting_for_a_lock_is_no_outage(node: Node, place: Place) -> None:
    def wait(submission: dict[str, Any]) -> Reply:
        node.now += 5
        state = {"id": submission["id"], "state": "locking"}
        if len(node.submissions) > 6:
            return ready(submission)
        return (504, {"details": [state]}) if len(node.submissions) % 2 else (200, state)

    node.respond = wait
    assert place().committed


def test_overload_is_given_up(node: Node, place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_overload, "_MAX_STEP_BACKOFF", 0.1)
    node.fail((502, {}), rejection(429, "OVERLOADED", cause="service_down", service="till"))
    with pytest.raises(Rejected, match="OVERLOADED"):
        place()
    assert (len(node.submissions), node.verbs) == (2, ["rollback"])
    node.respond = lambda _: rejection(429, "OVERLOADED")
    with pytest.raises(Rejected, match="OVERLOADED"):
        place()
    assert (len(node.submissions), node.verbs) == (4, ["rollback"])


def test_default_is_patient(node: Node, engine: Engine, notes: Callable[[], list[str]]) -> None:
    node.fail(*[NO_LEADER] * 6)
    with Client[Any]([node.url]) as client:
        assert place_with(client, engine, pay()).committed
    assert node.submissions[0]["decided_by"] == {"service": "shop-db"}


@pytest.mark.usefixtures("notes")
def test_unreachable_coordinator(engine: Engine, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_breaker, "_OUTAGE", 0.05)
    urls = [f"http://127.0.0.1:{port}" for port in free_ports(2)]
    with Client[Any](urls, fail_fast=True) as client, pytest.raises(Rejected, match="has not responded"):
        place_with(client, engine, pay())


@pytest.mark.usefixtures("django_database")
def test_django_stops_waiting_after_its_commit(
    node: Node, notes: Callable[[], list[str]], monkeypatch: pytest.MonkeyPatch
) -> None:
    from django.db import transaction

    from assent_tx.django import atomic

    def place(client: Client[Any]) -> None:
        with atomic(client, "shop-db", deadline=86400) as submission:  # only the shorter wait can end the call
            django_insert("order")
            transaction.on_commit(lambda: django_insert("hook"))
            submission.add(pay())

    monkeypatch.setattr(_local_commit, "_FAIL_FAST_CHECK_WAIT", 0.2)
    monkeypatch.setattr(_tx, "_CANCELED_WAIT", 0)
    node.commit_state = "preparing"
    with Client[Any]([node.url], fail_fast=True) as client, pytest.raises(OutcomeUnknown):
        place(client)
    assert notes() == ["hook", "order"]


def test_service_that_is_down(endpoints: list[str], engine: Engine, stored: Stored) -> None:
    op = Operation("stopped", {"statements": [{"sql": "SELECT 1"}]})

    def is_rejected() -> bool:
        with pytest.raises((Aborted, Rejected)) as error:
            place_with(client, engine, op)
        return isinstance(error.value, Rejected) and error.value.metadata["cause"] == "service_down"

    with temporary_database() as url, Agent("stopped", url, endpoints) as agent:
        agent.kill()
        with Client[Any](endpoints, fail_fast=True) as client:
            eventually(is_rejected)
            assert place_with(client, engine, pay()).committed
    assert stored() == BOTH


@pytest.mark.usefixtures("django_database")
def test_django_can_release_its_connection_before_the_check(
    endpoints: list[str], stored: Stored, monkeypatch: pytest.MonkeyPatch
) -> None:
    from django.db import connections

    from assent_tx.django import atomic

    pooled: Any = connections["pooled"]
    held, request = [], Nodes.request

    async def noting(self: Nodes, scope: Any, method: str, path: str, *arguments: Any, **options: Any) -> Any:
        if path.endswith("/commit"):
            held.append(pooled.connection is not None)
        return await request(self, scope, method, path, *arguments, **options)

    monkeypatch.setattr(Nodes, "request", noting)
    session_states = ["SELECT 1", "SELECT pg_advisory_lock(1)", "DECLARE rows CURSOR WITH HOLD FOR SELECT 1"]
    with Client[Any](endpoints, fail_fast=True, release_connections=True) as client:
        for statement in session_states:
            django_execute(statement, using="pooled")
            with atomic(client, "shop-db", using="pooled", wait="decided", **LONG) as submission:
                django_insert(statement, "pooled")
                submission.add(pay(statement))
            django_execute("DISCARD ALL", using="pooled")
    pooled.close()
    pooled.close_pool()
    assert held == [False, True, True]
    assert stored() == (sorted(session_states),) * 2
