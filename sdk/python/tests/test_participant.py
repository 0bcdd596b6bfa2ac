"""Participants under WSGI, with a real coordinator."""

import io
import os
import pickle
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from decimal import Decimal

import httpx2
import pytest
from pydantic import BaseModel
from sqlalchemy import create_engine, text
from support import eventually, query, registered, wsgi_server

from assent_tx import (
    Aborted,
    Client,
    Lock,
    Operation,
    Participant,
    Refusal,
    Rejected,
    UsageError,
    current_call,
    new_id,
    update,
)
from assent_tx._errors import wire_refusal
from assent_tx.sqlalchemy import SQLAlchemy

LOCAL = "http://127.0.0.1:1"  # never registered or called


class Write(BaseModel, extra="forbid"):
    text: str
    price: Decimal = Decimal(0)


def insert(db, note):
    db.execute(text("INSERT INTO note VALUES (:note)"), {"note": note})


@contextmanager
def instance(name, engine, endpoints, **options):
    with wsgi_server() as server:
        service = Participant(name, SQLAlchemy(engine), url=server.url, endpoints=endpoints, **options)

        @service.operation(locks=["notes/{text}", update("total")])
        def write(db, payload: "Write"):  # noqa: UP037 - programs still quote annotations
            insert(db, payload.text)
            return {"price": payload.price, "transaction": current_call().transaction}

        @service.operation
        def refuse(db, payload):
            raise Refusal("not today", code="closed")

        @service.operation
        def nest(db, payload):
            try:
                with Client(endpoints) as client:
                    client.run(print)
            except UsageError as error:
                raise Refusal(str(error)) from error

        @service.action(locks=["notes/{text}"])
        def book(db, payload: Write):
            insert(db, payload.text)
            return Write(text="receipt")

        @book.undo
        def cancel(db, payload: Write, result: Write):
            insert(db, f"undone {payload.text} {result.text}")

        @service.action
        def send(db, payload):
            insert(db, f"{current_call().token} {payload}")

        @service.action
        def announce(db, payload: Write):
            insert(db, payload.text)

        server.set_app(service.wsgi())
        service.start()
        try:
            service.wait_registered(120)
            yield service
        finally:
            service.stop()


@pytest.fixture(scope="module")
def plain(engine, endpoints):
    with instance("notes", engine, endpoints), Client(endpoints) as client:
        yield client


def test_declared_operations(plain, notes, endpoints):
    price = Decimal("0.1000000000000000000001")
    write = Operation("notes", {"op": "write", "text": "a", "price": price})
    done = plain.submit([write], wait="completed", timeout=120)
    assert done.branches[0].results == [{"price": price, "transaction": done.id}]
    assert notes() == ["a"]
    keys = httpx2.get(f"{endpoints[0]}/v1/transactions/{done.id}").json()["keys"]
    assert {"service": "notes", "key": "total", "mode": "update"} in keys
    with pytest.raises(Rejected, match="INVALID_PARAMETER"):
        plain.submit([Operation("notes", {"op": "write"})])
    with pytest.raises(Aborted, match="invalid payload: price") as aborted:
        plain.submit([Operation("notes", {"op": "write", "text": "b", "price": "secret"})], timeout=120)
    assert "secret" not in str(aborted.value)


def test_every_response_echoes_the_identity(plain, endpoints):
    service = httpx2.get(f"{endpoints[0]}/v1/services/notes").json()
    for route, status in ("in_doubt", 200), ("commit", 405):
        response = httpx2.get(service["http"][route])
        assert (response.status_code, response.headers["assent-identity"]) == (status, service["identity"])


def test_a_transaction_cannot_begin_inside_a_handler(plain):
    with pytest.raises(Aborted, match="inside transaction"):
        plain.submit([Operation("notes", {"op": "nest"})], timeout=120)


def test_an_undo_gets_the_result(plain, notes):
    def work(tx):
        assert tx.act("notes", "book", {"text": "a"}) == {"text": "receipt", "price": 0}
        tx.defer("notes", {"op": "refuse"})

    with pytest.raises(Aborted, match="not today") as aborted:
        plain.run(work)
    assert pickle.loads(pickle.dumps(aborted.value)).code == "closed"
    assert plain.get(aborted.value.id).abort.code == "closed"
    eventually(lambda: notes() == ["a", "undone a receipt"])


@pytest.mark.parametrize("code", ["", "two words", "x" * 65, "line\n", 402])
def test_a_refusal_rejects_an_invalid_code(code):
    with pytest.raises(ValueError, match="must match"):
        Refusal("no", code=code)


@pytest.mark.parametrize(("own", "sent"), [("declined", {"code": "declined"}), (402, {})])
def test_a_subclass_of_refusal_keeps_its_own_code(own, sent):
    class Declined(Refusal):
        def __init__(self):
            self.code = own
            super().__init__("no")

    assert Declined().code == own
    assert wire_refusal(Declined()) == {"reason": "no", **sent}


@pytest.mark.usefixtures("plain")
def test_a_message_is_validated_by_its_type(endpoints):
    # The coordinator ignores a slow validation, so this calls the registered route itself.
    url = httpx2.get(f"{endpoints[0]}/v1/services/notes", trust_env=False).json()["actions"]["announce"]["validate"]
    headers = {"Idempotency-Key": f"{new_id()}/0/validate"}
    valid, invalid = (httpx2.post(url, json={key: "a"}, headers=headers, trust_env=False) for key in ("text", "typo"))
    assert (valid.status_code, invalid.status_code) == (200, 422)
    assert "invalid payload: text" in invalid.json()["reason"]


def test_tokens_rise_with_the_order(plain, notes):
    for message in "321":
        plain.run(lambda tx, message=message: tx.after_commit("notes", "send", message, order="key"))
    eventually(lambda: len(notes()) == 3)
    assert [note[-1] for note in sorted(notes())] == list("321")


def test_instances_renew_and_deregister(engine, endpoints, monkeypatch):
    monkeypatch.setattr("assent_tx._registrar._UNITS", {"s": 0.01, "m": 0.6})  # renews a hundred times as often
    url = f"{endpoints[0]}/v1/services/pair"

    def names():
        return [each["name"] for each in httpx2.get(url, trust_env=False).json()["instances"]]

    with instance("pair", engine, endpoints, instance="a"):
        with instance("pair", engine, endpoints, instance="b"):
            httpx2.delete(f"{url}/instances/b", trust_env=False).raise_for_status()
            eventually(lambda: names() == ["a", "b"])
        assert names() == ["a"]


def test_waiting_transactions_leave_connections_for_a_participant(database, endpoints, notes):
    # All of them wait for one key, whose holder needs a connection for its operation.
    engine = create_engine(database, pool_size=4, max_overflow=0)
    client = Client(endpoints, own=SQLAlchemy(engine, service="shop-db"))

    def place(n):
        def work(tx):
            insert(tx.db, f"order {n}")
            tx.lock("shared-pool", "hot")
            tx.defer("shared-pool", {"op": "write", "text": f"line {n}"})

        client.run(work, locks=[f"orders/{n}"], tries=100)

    with client, instance("shared-pool", engine, endpoints), ThreadPoolExecutor(8) as threads:
        list(threads.map(place, range(8)))
        eventually(lambda: len(notes()) == 16)
    engine.dispose()


def test_a_server_without_prepared_transactions_is_named(endpoints):
    engine = create_engine(os.environ["ASSENT_TEST_UNPREPARED_DSN"].replace("postgres:", "postgresql:", 1))
    service = Participant("unprepared", SQLAlchemy(engine), url=LOCAL)
    service.operation(name="write")(insert)
    with Client(endpoints, own=SQLAlchemy(engine, service="shop-db")) as client:
        for misuse in service.start, lambda: client.run(pytest.fail):
            with pytest.raises(UsageError, match="max_prepared_transactions = 0"):
                misuse()
    engine.dispose()


def test_starts_beside_a_reservation_but_not_beside_a_go_handler(engine, database, endpoints, request):
    request.addfinalizer(lambda: query(database, "DELETE FROM assent_outcome WHERE txn = 'other'"))
    query(
        database,
        "INSERT INTO assent_outcome VALUES ('other', 1, 'prepared', '', 1, false, '', 0, 0, NULL, NULL, NULL, 0)",
    )
    store = "UPDATE assent_outcome SET operations = %s WHERE txn = 'other'"
    service = Participant("neighbor", SQLAlchemy(engine), url=LOCAL, endpoints=endpoints)
    service.operation(name="write")(insert)
    for operations in None, b'[{"assent_reservation":{}}]':
        query(database, store, operations)
        with pytest.raises(UsageError, match="Go Handler"):
            service.start()
    query(database, store, b'[ {"assent_reservation":{}}]')
    with instance("neighbor", engine, endpoints):
        assert registered(endpoints, "neighbor")


def test_misuse_names_its_cause(engine, database):
    def participant(url=LOCAL, engine=engine):
        service = Participant("bank", SQLAlchemy(engine), url=url)
        service.operation(name="write")(insert)
        return service

    async def asynchronous(db, payload): ...

    unsafe = create_engine(database, connect_args={"options": "-c synchronous_commit=off"})
    for cause, misuse in [
        ("ASSENT_SERVICE_KEY_FILE", participant("http://bank.invalid/assent").start),
        ("none for commits", participant(engine=create_engine(database, pool_size=1, max_overflow=0)).start),
        ("synchronous_commit=off", participant(engine=unsafe).start),
        ("no operations or actions", Participant("bank", SQLAlchemy(engine), url=LOCAL).start),
        ("has not started", participant().wait_registered),
        ("needs AsyncSQLAlchemy", lambda: participant().operation(asynchronous)),
        (r"must take \(db, payload\)", lambda: participant().operation(lambda payload: None)),
        ("already has", lambda: participant().operation(name="write")(insert)),
        ("commute", lambda: participant().operation(locks=[Lock("a", "commute")])(insert)),
        ("params=", lambda: participant().operation(locks=["a/{typo}"])(insert)),
        ("must be PostgreSQL.*assent agent mysql", lambda: SQLAlchemy(create_engine("sqlite://"))),
        ("no call is in scope", current_call),
    ]:
        with pytest.raises(UsageError, match=cause):
            misuse()
    unsafe.dispose()


def test_a_body_that_was_already_read(engine, caplog):
    service, statuses = Participant("bank", SQLAlchemy(engine), url=LOCAL), []
    service.operation(insert)
    environ = {"REQUEST_METHOD": "POST", "PATH_INFO": "/prepare", "CONTENT_TYPE": "application/json"}
    environ["REMOTE_ADDR"] = "127.0.0.1"
    service.wsgi()(environ | {"CONTENT_LENGTH": "9", "wsgi.input": io.BytesIO()}, lambda s, _: statuses.append(s))
    assert statuses == ["400 Bad Request"]
    assert "a middleware has already read the body" in caplog.text


@pytest.mark.parametrize(
    ("origin", "unsigned", "status"),
    [
        ({"REMOTE_ADDR": "::ffff:127.0.0.1"}, False, "404"),
        ({"REMOTE_ADDR": "192.0.2.1"}, False, "401"),
        ({"REMOTE_ADDR": "192.0.2.1"}, True, "404"),
        ({"REMOTE_ADDR": "127.0.0.1", "HTTP_X_FORWARDED_FOR": "127.0.0.1, 192.0.2.1"}, False, "401"),
        ({"REMOTE_ADDR": "127.0.0.1", "HTTP_FORWARDED": "for=192.0.2.1"}, False, "401"),
    ],
)
def test_without_a_key_only_local_calls_are_routed(engine, origin, unsigned, status):
    service, statuses = Participant("bank", SQLAlchemy(engine), url=LOCAL, unsigned=unsigned), []
    service.operation(insert)
    service.wsgi()({"REQUEST_METHOD": "GET", "wsgi.input": io.BytesIO(), **origin}, lambda s, _: statuses.append(s[:3]))
    assert statuses == [status]


def test_a_service_with_only_actions_reports_its_failing_cleanup(database, engine, endpoints):
    with wsgi_server() as server:
        service = Participant("untidy", SQLAlchemy(engine), url=server.url, endpoints=endpoints)

        @service.action
        def send(db, payload):
            pass

        def failure_after_a_call():
            # The coordinator is too young to have forgotten anything.
            headers = {"Idempotency-Key": f"{new_id()}/1/do", "Assent-Cluster": view.headers["assent-cluster"]}
            headers |= {"Assent-Shard": "0", "Assent-Shards": "1"}
            headers["Assent-Forgotten-Below"] = "01900000-0000-7000-8000-000000000000"
            httpx2.post(view.json()["actions"]["send"]["do"], json={}, headers=headers, timeout=120).raise_for_status()
            return httpx2.get(view.json()["http"]["in_doubt"], timeout=120).json().get("cleanup_failure")

        server.set_app(service.wsgi())
        service.start()
        try:
            service.wait_registered(120)
            view = httpx2.get(f"{endpoints[0]}/v1/services/untidy", timeout=120)
            query(database, "CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE ''no''; END'")
            query(database, "CREATE TRIGGER keep BEFORE DELETE ON assent_action EXECUTE FUNCTION keep()")
            assert "P0001" in failure_after_a_call()["error"]
            query(database, "DROP FUNCTION keep CASCADE")
            assert failure_after_a_call() is None
        finally:
            query(database, "DROP FUNCTION IF EXISTS keep CASCADE")
            service.stop()
