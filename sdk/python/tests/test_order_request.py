"""reserve_first keeps messages in commit order with one more request."""

import asyncio
import json
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass, field
from typing import Any

import httpx2
import pytest
from local_commits import LONG, django_execute, pay
from sqlalchemy import Engine, text
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session
from support import driver_url, eventually, query, wsgi_server
from test_fail_fast import NO_LEADER, Reply, rejection

from assent_tx import Aborted, AsyncClient, Client, Operation, Participant, Rejected, _breaker, _overload, _tx
from assent_tx.sqlalchemy import SQLAlchemy, async_reserve_first, commit, reserve_first
from assent_tx.testing import Recorder

type Execute = Callable[[str], object]
type Work = Callable[[Execute, str], object]
type Notes = Callable[[], list[str]]

HELD = rejection(504, "OUTCOME_UNKNOWN")


def event(name: str = "placed", order: str | None = "note") -> Operation:
    return Operation("listener", name, action="notify", order=order)


def write(execute: Execute, _: str) -> None:
    execute("INSERT INTO note VALUES ('order')")


@dataclass
class Proxy:
    """Forwards the requests for which `intercept` has no reply. It may also change their bodies."""

    coordinator: httpx2.Client
    cluster: str
    url: str = ""
    intercept: Callable[[str, dict[str, Any]], Reply | None] = lambda _route, _body: None
    log: list[str] = field(default_factory=list)
    """The route of each POST. A submission's has its flags appended."""

    def __call__(self, environ: dict[str, Any], start: Callable[..., object]) -> list[bytes]:
        method, path = environ["REQUEST_METHOD"], environ["PATH_INFO"]
        body = json.loads(environ["wsgi.input"].read(int(environ["CONTENT_LENGTH"] or 0)) or "{}")
        route = path.rpartition("/")[2].replace("transactions", "submit")
        if method == "POST":
            self.log.append(" ".join([route, *sorted(body.get("decided_by", {}).keys() - {"service"})]))
        if not (reply := self.intercept(route, body)):
            response = self.coordinator.request(method, path, json=body or None)
            reply = response.status_code, response.json()
        start(f"{reply[0]} Proxied", [("Assent-Cluster", self.cluster)])
        return [json.dumps(reply[1]).encode()]

    def fail(self, failing: str, *replies: Reply) -> None:
        """Give these replies on one route, and then recover."""
        left = list(replies)
        self.intercept = lambda route, _: left.pop(0) if route == failing and left else None

    def steps(self) -> list[str]:
        """Return the log without repeated requests, which a busy machine can cause."""
        return list(dict.fromkeys(self.log))


@pytest.fixture
def proxy(endpoints: list[str], monkeypatch: pytest.MonkeyPatch) -> Iterator[Proxy]:
    monkeypatch.setattr(_tx, "_CANCELED_WAIT", 120)
    monkeypatch.setattr(_breaker, "_OUTAGE", 120)
    with httpx2.Client(base_url=endpoints[0], trust_env=False, timeout=120) as coordinator:
        proxy = Proxy(coordinator, coordinator.get("/v1/cluster").headers["Assent-Cluster"])
        with wsgi_server(proxy) as server:
            proxy.url = server.url
            yield proxy


@pytest.fixture(scope="module")
def events(engine: Engine, endpoints: list[str]) -> Iterator[list[str]]:
    """The payloads of the delivered messages."""
    delivered: list[str] = []
    with wsgi_server() as server:
        service = Participant("listener", SQLAlchemy(engine), url=server.url, endpoints=endpoints)

        @service.action
        def notify(db: Session, payload: Any) -> None:
            delivered.append(payload)

        server.set_app(service.wsgi())
        service.start()
        try:
            service.wait_registered(120)
            yield delivered
        finally:
            service.stop()


@dataclass
class Shop:
    """One adapter, whose clients use the proxy."""

    new_client: Callable[..., Any]
    reserve: Callable[[Any, Work, list[Operation], dict[str, Any]], None]

    def place(self, *operations: Operation, work: Work = write, client: Any = None, **options: Any) -> None:
        self.reserve(client or self.new_client(), work, list(operations) or [event()], LONG | options)


@pytest.fixture
def with_sqlalchemy(engine: Engine, proxy: Proxy) -> Iterator[Shop]:
    def reserve(client: Any, work: Work, operations: list[Operation], options: dict[str, Any]) -> None:
        with Session(engine) as session, reserve_first(client, session, "shop-db", operations, **options) as reserved:
            work(lambda statement: session.execute(text(statement)), reserved.id)

    with ExitStack() as clients:
        yield Shop(lambda **settings: clients.enter_context(Client([proxy.url], **settings)), reserve)


@pytest.fixture
def with_asyncpg(database: str, proxy: Proxy) -> Iterator[Shop]:
    engine = create_async_engine(driver_url(database, "asyncpg"))

    async def reserve(client: Any, work: Work, operations: list[Operation], options: dict[str, Any]) -> None:
        session = AsyncSession(engine)
        async with async_reserve_first(client, session, "shop-db", operations, **options) as reserved:
            await session.run_sync(lambda db: work(lambda statement: db.execute(text(statement)), reserved.id))

    def new_client(**settings: Any) -> AsyncClient[Any]:
        client = AsyncClient[Any]([proxy.url], **settings)
        cleanup.callback(lambda: loop.run(client.aclose()))
        return client

    with asyncio.Runner() as loop, ExitStack() as cleanup:
        cleanup.callback(lambda: loop.run(engine.dispose()))
        yield Shop(new_client, lambda *arguments: loop.run(reserve(*arguments)))


@pytest.fixture
def with_django(django_database: None, with_sqlalchemy: Shop) -> Shop:
    from assent_tx import django

    def reserve(client: Any, work: Work, operations: list[Operation], options: dict[str, Any]) -> None:
        with django.reserve_first(client, "shop-db", operations, **options) as reserved:
            work(django_execute, reserved.id)

    return Shop(with_sqlalchemy.new_client, reserve)


@pytest.fixture(params=["with_sqlalchemy", "with_asyncpg", "with_django"])
def shop(request: Any, events: list[str], notes: Notes) -> Any:
    return request.getfixturevalue(request.param)


def test_messages_follow_the_commits(
    shop: Shop, with_sqlalchemy: Shop, database: str, events: list[str], notes: Notes
) -> None:
    def pay_first(execute: Execute, _: str) -> None:
        execute("UPDATE note SET text = text || ', paid'")

    def cancel_late(execute: Execute, _: str) -> None:
        with ThreadPoolExecutor() as threads:
            threads.submit(with_sqlalchemy.place, event("paid"), work=pay_first).result()
        execute("UPDATE note SET text = text || ', canceled'")

    def changes() -> list[str]:
        return [name for name in events[earlier:] if name != "placed"]  # other tests may have left messages

    earlier = len(events)
    query(database, "INSERT INTO note VALUES ('new')")
    shop.place(event("canceled"), work=cancel_late)
    eventually(lambda: len(changes()) == 2)
    assert (notes(), changes()) == (["new, paid, canceled"], ["paid", "canceled"])


def test_only_an_order_key_causes_the_request(shop: Shop, proxy: Proxy) -> None:
    shop.place(event(order=None), event(), work=lambda *handles: (write(*handles), proxy.log.append("block")))
    assert proxy.steps() == ["submit order_later", "block", "order", "commit"]
    proxy.log.clear()
    shop.place(event(order=None), work=lambda execute, _: execute("DELETE FROM note"))
    assert proxy.steps() == ["submit order_later", "commit"]  # the coordinator might have derived a key


@pytest.mark.usefixtures("till")
def test_a_call_without_actions_has_nothing_to_order(shop: Shop, proxy: Proxy) -> None:
    shop.place(pay())
    assert proxy.steps() == ["submit", "commit"]


def test_a_key_that_only_the_coordinator_knows_causes_the_request(shop: Shop, proxy: Proxy) -> None:
    def derive_key(route: str, body: dict[str, Any]) -> None:
        if route == "submit":
            body["operations"][0]["order"] = "derived"

    proxy.intercept = derive_key
    shop.place(event(order=None))
    assert proxy.steps() == ["submit order_later", "order", "commit"]


@pytest.mark.usefixtures("events", "notes")
def test_commit_needs_no_request(engine: Engine, proxy: Proxy) -> None:
    with Client[Any]([proxy.url]) as client, Session(engine) as session:
        session.execute(text("INSERT INTO note VALUES ('order')"))
        commit(client, session, "shop-db", [event()], **LONG)
    assert proxy.steps() == ["submit", "commit"]


def test_deferred_constraints_are_checked_first(shop: Shop, proxy: Proxy) -> None:
    def violate(execute: Execute, _: str) -> None:
        execute("CREATE TABLE once (n int UNIQUE DEFERRABLE INITIALLY DEFERRED)")
        execute("INSERT INTO once VALUES (1), (1)")

    with pytest.raises(Exception, match="once_n_key"):
        shop.place(work=violate)
    assert proxy.steps() == ["submit order_later", "rollback"]


@pytest.mark.parametrize("fail_fast", [False, True])
def test_temporary_failures_are_retried(shop: Shop, proxy: Proxy, fail_fast: bool, notes: Notes) -> None:
    def hold(route: str, _: object) -> Reply | None:
        if route != "order" or not failures:
            return None
        status, body = failures.pop()  # the state in an error is no permission to run the mark
        return status, {
            "details": [*body["details"], {"id": ids[0], "state": "preparing", "awaits_local_commit": True}]
        }

    failures, ids = [NO_LEADER, HELD, rejection(429, "OVERLOADED")], []
    proxy.intercept = hold
    shop.place(
        work=lambda execute, id: (write(execute, id), ids.append(id)), client=shop.new_client(fail_fast=fail_fast)
    )
    assert proxy.log.count("order") >= 4
    assert notes() == ["order"]


def test_rejection_rolls_back(shop: Shop, proxy: Proxy, stored: Callable[[], object]) -> None:
    proxy.fail("order", rejection(404, "NOT_FOUND"))
    with pytest.raises(Rejected, match="NOT_FOUND"):
        shop.place(pay(), event())
    assert (proxy.log[-2:], stored()) == (["order", "rollback"], ([], []))


def test_request_after_the_check_commits_nothing(shop: Shop, client: Client[Any], notes: Notes) -> None:
    def outlast_the_check(execute: Execute, id: str) -> None:
        write(execute, id)
        client.rollback(id, deadline=120)  # runs the check, as the idle timeout does

    with pytest.raises(Aborted, match="IDLE_TIMEOUT"):
        shop.place(work=outlast_the_check)
    assert notes() == []


@pytest.mark.parametrize(
    ("limit", "expected"), [("idle_timeout", "IDLE_TIMEOUT: the coordinator"), ("deadline", "not ordered")]
)
def test_retries_end_in_time(shop: Shop, proxy: Proxy, limit: str, expected: str, notes: Notes) -> None:
    def gives_up() -> bool:
        with pytest.raises((Aborted, Rejected)) as error:
            shop.place(**{limit: 0.5})
        return expected in str(error.value)

    proxy.intercept = lambda route, _: HELD if route == "order" else None
    eventually(gives_up)  # on a busy machine, the time may pass before the request
    assert (proxy.log[-1], notes()) == ("rollback", [])


@pytest.mark.parametrize(
    ("reply", "expected"), [(NO_LEADER, "has not responded"), (rejection(429, "OVERLOADED"), "OVERLOADED")]
)
def test_fail_fast_gives_up(
    shop: Shop, proxy: Proxy, reply: Reply, expected: str, notes: Notes, monkeypatch: pytest.MonkeyPatch
) -> None:
    def lose_patience(execute: Execute, id: str) -> None:
        write(execute, id)
        monkeypatch.setattr(_breaker, "_OUTAGE", 0.05)
        monkeypatch.setattr(_breaker, "_MIN_ATTEMPT", 120)
        monkeypatch.setattr(_overload, "_MAX_STEP_BACKOFF", 0.1)

    proxy.intercept = lambda route, _: reply if route == "order" else None
    with pytest.raises(Rejected, match=expected):
        shop.place(work=lose_patience, client=shop.new_client(fail_fast=True))
    assert (proxy.steps(), notes()) == (["submit fail_fast order_later", "order", "rollback"], [])


def test_recorder_accepts_an_order_key(with_sqlalchemy: Shop, notes: Notes) -> None:
    recorder = Recorder()
    with_sqlalchemy.place(client=recorder)
    assert (list(recorder.submissions[0].operations), notes()) == ([event()], ["order"])
