"""What the conformance suite cannot see: misuse, hooks, cancellation and forks."""

import asyncio
import json
import os
import signal
import ssl
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from sqlalchemy import event, text
from sqlalchemy.exc import IntegrityError, InvalidRequestError
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column
from support import driver_url, wsgi_server

from assent_tx import (
    AlreadyJoined,
    AsyncClient,
    Client,
    NoTransaction,
    Operation,
    OutcomeUnknown,
    Rejected,
    UsageError,
    new_id,
    shared,
)
from assent_tx._admission import Admission
from assent_tx.sqlalchemy import AsyncSQLAlchemy, SQLAlchemy


class Base(DeclarativeBase): ...


class Note(Base):
    __tablename__ = "note"
    text: Mapped[str] = mapped_column(primary_key=True)


def test_results_stay_readable_and_handles_do_not(client, notes):
    @client.transactional(locks=lambda text: f"notes/{text}", labels=lambda text: {"note": text})
    def write(tx, text):
        tx.db.add(note := Note(text=text))
        return tx, tx.db, note

    tx, db, note = write("a")
    assert (note.text, notes(), client.get(tx.id).labels) == ("a", ["a"], {"note": "a"})
    for use in lambda: tx.db, lambda: tx.defer("bank", {}), tx.headers:
        with pytest.raises(UsageError, match="after its function had returned"):
            use()
    with pytest.raises((InvalidRequestError, UsageError), match=r"closed|after its function"):
        db.add(Note(text="b"))


def test_a_session_commit_commits_nothing(client, notes):
    def work(tx):
        tx.db.add(Note(text="a"))
        tx.db.commit()
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        client.run(work)
    assert notes() == []


def test_an_object_from_a_failed_attempt_is_not_skipped(client, notes):
    note = Note(text="a")
    with pytest.raises(ZeroDivisionError):
        client.run(lambda tx: (tx.db.add(note), tx.db.flush(), 1 / 0))
    with pytest.raises(UsageError, match="inside the function"):
        client.run(lambda tx: tx.db.add(note))
    client.run(lambda tx: tx.db.merge(note))
    assert notes() == ["a"]


@pytest.mark.parametrize("method", [m for m in ("rollback", "close", "reset", "invalidate") if hasattr(Session, m)])
def test_discarded_work_is_not_a_commit(client, method):
    with pytest.raises(UsageError, match="discarded"):
        client.run(lambda tx: (tx.db.add(Note(text="lost")), getattr(tx.db, method)()))


def test_a_rollback_of_the_session_transaction_is_not_a_commit(client):
    with pytest.raises(UsageError, match="discarded"):
        client.run(lambda tx: (tx.db.add(Note(text="lost")), tx.db.flush(), tx.db.get_transaction().rollback()))


@pytest.mark.parametrize("begin", ["begin", "begin_nested"])
def test_a_block_may_roll_back_its_own_work(client, notes, begin):
    def work(tx):
        with pytest.raises(ZeroDivisionError), getattr(tx.db, begin)():
            _ = tx.db.add(Note(text="undone")), tx.db.flush(), 1 / 0
        tx.db.add(Note(text="a"))

    client.run(work)
    assert notes() == ["a"]


def test_a_session_class_cannot_route_work_out_of_the_branch(endpoints, engine, notes):
    class Routing(Session):
        def get_bind(self, *_, **__):
            return engine

    client = Client(endpoints, own=SQLAlchemy(engine, service="shop-db", session_class=Routing))
    client.run(lambda tx: tx.db.add(Note(text="a")))
    assert notes() == ["a"]


def test_a_swallowed_flush_error_is_not_a_commit(client, notes):
    def work(tx):
        tx.db.execute(text("INSERT INTO note VALUES ('a')"))
        tx.db.add(Note(text="a"))
        with pytest.raises(IntegrityError):
            tx.db.flush()

    with pytest.raises(UsageError, match="ignored an error"):
        client.run(work)
    assert notes() == []


def test_objects_that_a_flush_hook_adds_are_stored(endpoints, engine, notes):
    class Audited(Session): ...

    @event.listens_for(Audited, "after_flush")
    def audit(session, _):
        session.add_all([Note(text=f"{note.text}!") for note in session.new if not note.text.endswith("a!!")])

    client = Client(endpoints, own=SQLAlchemy(engine, service="shop-db", session_class=Audited))
    client.run(lambda tx: tx.db.add(Note(text="a")))
    assert notes() == ["a", "a!", "a!!"]
    with pytest.raises(UsageError, match="flush hook"):
        client.run(lambda tx: tx.db.add(Note(text="endless")))


def test_a_session_commit_cannot_run_hooks_early(endpoints, engine):
    class Hooked(Session): ...

    seen = []
    event.listen(Hooked, "after_commit", seen.append)
    client = Client(endpoints, own=SQLAlchemy(engine, service="shop-db", session_class=Hooked))
    with pytest.raises(UsageError, match="commit hooks"):
        client.run(lambda tx: tx.db.commit())
    assert seen == []


def test_a_function_may_close_its_session_after_a_block(client, notes):
    def work(tx):
        with tx.db as session, session.begin():
            session.add(Note(text="a"))

    client.run(work)
    assert notes() == ["a"]


@pytest.mark.usefixtures("django_database")
def test_django_hooks_and_flags(endpoints, notes):
    from django.db import transaction

    from assent_tx.django import Django

    client, seen = Client(endpoints, own=Django(service="shop-db")), []

    def work(db):
        db.cursor().execute("INSERT INTO note VALUES ('a')")
        transaction.on_commit(lambda: seen.append(notes()))

    with pytest.raises(UsageError, match="set_rollback"):
        client.run(lambda tx: (work(tx.db), transaction.set_rollback(True)))
    with pytest.raises(UsageError, match="commit hooks"):
        Client(endpoints).run(lambda tx: client.join(tx.headers(), work))
    with transaction.atomic(), pytest.raises(UsageError, match="inside a local transaction"):
        client.run(lambda tx: work(tx.db))
    assert seen == []
    client.run(lambda tx: work(tx.db))
    assert seen == [["a"]]


@pytest.mark.usefixtures("django_database")
def test_django_work_cannot_slip_to_the_default_alias(endpoints, notes):
    from django.db import connection, connections

    from assent_tx.django import Django

    def write(db, note):
        db.cursor().execute("INSERT INTO note VALUES (%s)", [note])

    client = Client(endpoints, own=Django("second", service="shop-db"))
    with pytest.raises(UsageError, match=r"using\('second'\)"):
        client.run(lambda tx: write(connection, "escaped"))
    client.run(lambda tx: write(tx.db, "a"))
    write(connection, "b")
    connections["second"].close()
    assert notes() == ["a", "b"]


def test_misuse_names_its_cause(client, endpoints, engine):
    async def asynchronous(tx): ...

    def join_twice(tx):
        for key in "a", "b":
            client.join(tx.headers(), lambda db: None, locks=key)

    def run_in_join(tx):
        with ThreadPoolExecutor(1) as called_service:
            called_service.submit(client.join, tx.headers(), lambda db: plain.run(print)).result()

    plain = Client(endpoints)
    for error, cause, misuse in [
        (UsageError, "no own branch", lambda: plain.run(lambda tx: tx.db)),
        (UsageError, "without own=", lambda: plain.run(print, locks=["a"])),
        (UsageError, "inside transaction", lambda: plain.run(lambda tx: plain.run(print))),
        (UsageError, "inside transaction", lambda: plain.run(run_in_join)),
        (UsageError, "returned a coroutine", lambda: plain.run(asynchronous)),
        (UsageError, "needs AsyncClient", lambda: plain.transactional()(asynchronous)),
        (UsageError, "needs Client", lambda: AsyncClient(endpoints, own=SQLAlchemy(engine, service="shop-db"))),
        (UsageError, "service=", lambda: Client(endpoints, own=SQLAlchemy(engine))),
        (TypeError, "timeot", lambda: plain.run(print, timeot=1)),
        (NoTransaction, "tx.headers", lambda: client.join({"Assent-Transaction": "../x"}, print)),
        (AlreadyJoined, "already joined", lambda: plain.run(join_twice)),
    ]:
        with pytest.raises(error, match=cause):
            misuse()


@pytest.mark.usefixtures("till")
def test_one_step_locks_keys_at_several_services(endpoints, monkeypatch):
    def work(tx):
        tx.lock({})
        with pytest.raises(UsageError, match="one mapping"):
            tx.lock({"till": "a"}, "b")
        tx.lock({"shop-db": shared("notes"), "till": ["a", shared("b")]})

    def record(request):
        if request.url.path.endswith("/locks"):
            steps.append([tuple(lock.values()) for lock in json.loads(request.content)["locks"]])
        return send(request)

    with Client(endpoints) as client:
        steps, send = [], client._io.send
        monkeypatch.setattr(client._io, "send", record)
        client.run(work)
    assert steps == [[("shop-db", "notes", "shared"), ("till", "a", "exclusive"), ("till", "b", "shared")]]


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
def test_a_forgotten_await_rolls_back(endpoints):
    async def work(tx):
        tx.lock("shop-db", "a")

    async def main():
        async with AsyncClient(endpoints) as client:
            await client.run(work)

    with pytest.raises(UsageError, match="not awaited"):
        asyncio.run(main())


def run_async(database, endpoints, work):
    async def main():
        engine = create_async_engine(database.replace("postgresql:", "postgresql+psycopg:"))
        try:
            async with AsyncClient(endpoints, own=AsyncSQLAlchemy(engine, service="shop-db")) as client:
                await asyncio.gather(*await client.run(work) or ())  # the tasks that it leaves behind
        finally:
            await engine.dispose()

    asyncio.run(main())


@pytest.mark.parametrize(
    "forget",
    [
        lambda db, note: db.execute(text("DELETE FROM note")),
        lambda db, note: db.delete(note),
        lambda db, note: db.merge(Note(text="b")),
        lambda db, note: db.rollback(),
    ],
)
def test_a_forgotten_await_on_the_session_rolls_back(forget, database, endpoints, notes):
    forgotten = []

    async def work(tx):
        tx.db.add(note := Note(text="a"))
        await tx.db.flush()
        forgotten.append(forget(tx.db, note))

    with pytest.raises(UsageError, match=r"\(\) was not awaited"):
        run_async(database, endpoints, work)
    forgotten[0].close()  # avoids Python's own warning
    assert notes() == []


@pytest.mark.parametrize("statement", [False, True])
def test_the_session_is_unusable_while_its_branch_prepares(statement, database, endpoints, notes):
    async def late(db):
        if statement:
            await db.execute(text("INSERT INTO note VALUES ('late')"))
        else:
            db.add(Note(text="late"))

    async def work(tx):
        return [asyncio.create_task(late(tx.db))]  # it starts at the first statement after the flush

    with pytest.raises(UsageError, match="after its function had returned"):
        run_async(database, endpoints, work)
    assert notes() == []


@pytest.mark.parametrize("driver", ["psycopg", "asyncpg"])
def test_async_branches_end_cleanly(driver, database, endpoints, client, notes):
    engine = create_async_engine(driver_url(database, driver))
    assent, ids = AsyncClient(endpoints, own=AsyncSQLAlchemy(engine, service="shop-db")), []

    async def canceled(tx):
        ids.append(tx.id)
        tx.db.add(Note(text="canceled"))
        await tx.db.flush()
        asyncio.current_task().cancel()
        await asyncio.sleep(0)

    async def escaping(tx):
        await tx.db.execute(text("ROLLBACK"))
        await tx.db.execute(text("INSERT INTO note VALUES ('escaped')"))

    async def committing(tx):
        tx.db.add(Note(text="a"))
        await tx.db.commit()

    async def main():
        async with assent:
            with pytest.raises(asyncio.CancelledError):
                await asyncio.create_task(assent.run(canceled))
            with pytest.raises(UsageError, match="ended its local transaction"):
                await assent.run(escaping)
            await assent.run(committing)
        assert engine.pool.checkedout() == 0
        await engine.dispose()

    asyncio.run(main())
    assert client.get(ids[0]).abort.reason == "CLIENT_ROLLBACK"
    assert notes() == ["a"]


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_forked_child_has_its_own_connections(client):
    def backend(tx):
        return tx.db.scalar(text("SELECT pg_backend_pid()"))

    parents = {client.run(backend) for _ in range(5)}  # the whole pool
    if (child := os.fork()) == 0:
        status = 2
        try:
            status = int(client.run(backend) in parents)
        finally:
            os._exit(status)
    assert os.waitpid(child, 0)[1] == 0
    assert client.run(backend) in parents


def test_trace_headers_are_sent_and_new_calls_follow_a_new_cluster():
    id, cluster, received = new_id(), "a" * 32, []

    def coordinator(environ, start_response):
        wrong = environ.get("HTTP_ASSENT_CLUSTER", cluster) != cluster
        if id in environ["PATH_INFO"] and not wrong:
            received.append([environ.get(f"HTTP_{name}") for name in ("ASSENT_CLUSTER", "TRACEPARENT", "BAGGAGE")])
        start_response("421 Misdirected Request" if wrong else "200 OK", [("Assent-Cluster", cluster)])
        return [json.dumps({"id": id, "state": "active"}).encode()]

    with wsgi_server(coordinator) as server:
        client = Client([server.url], trace=lambda carrier: carrier.update(traceparent="parent", baggage="private"))
        client.get(id)
        cluster = "b" * 32
        client.get(id)
    assert received == [["a" * 32, "parent", None], ["b" * 32, "parent", None]]


@pytest.mark.parametrize("committed", [False, True])
def test_an_interrupted_submission_is_not_a_failure(committed):
    class TimeLimit(Exception):
        """What a task queue raises from a signal handler."""

    id, caller, interrupted = new_id(), threading.get_ident(), threading.Event()
    states = ["committing"] if committed else []

    def interrupt(*_):
        if not interrupted.is_set():
            interrupted.set()
            raise TimeLimit

    def coordinator(environ, start_response):
        start_response("200 OK", [("Assent-Cluster", "a" * 32)])
        if environ["REQUEST_METHOD"] == "POST":
            if states:
                return [json.dumps({"id": id, "state": states.pop()}).encode()]
            signal.pthread_kill(caller, signal.SIGUSR1)
            interrupted.wait()
        return []

    previous = signal.signal(signal.SIGUSR1, interrupt)
    with wsgi_server(coordinator) as server, Client([server.url]) as client:
        with pytest.raises(TypeError, match="cannot be sent as JSON"):
            client.submit([Operation("bank", object())])
        try:
            assert client.submit([Operation("bank", {})], id=id, wait="completed").committed == committed
        except OutcomeUnknown as unknown:
            outcome = unknown.id, type(unknown.__cause__)
        else:
            outcome = "committed"
        finally:
            signal.signal(signal.SIGUSR1, previous)
    assert outcome == ("committed" if committed else (id, TimeLimit))


def test_tls_verifies_the_node_and_presents_the_certificate(tmp_path, monkeypatch):
    subprocess.run([os.environ["ASSENT_BIN"], "secure", "init", tmp_path / "s", "--nodes", "n1=127.0.0.1"], check=True)
    ca, cert, key = (tmp_path / "s" / "n1" / name for name in ("peer-ca.pem", "peer.pem", "peer.key"))
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=ca)
    tls.load_cert_chain(cert, key)
    tls.verify_mode = ssl.CERT_REQUIRED
    id = new_id()

    def coordinator(environ, start_response):
        start_response("200 OK", [("Assent-Cluster", "a" * 32)])
        return [json.dumps({"id": id, "state": "active"}).encode()]

    def get(server, deadline, **variables):
        with monkeypatch.context() as patch:
            for name, path in variables.items():
                patch.setenv(f"ASSENT_{name}", str(path))
            with Client([server.url]) as client:
                return client.get(id, deadline=deadline)

    with wsgi_server(coordinator, tls) as server:
        assert get(server, 60, ENDPOINTS_CA=ca, CERT=cert, KEY=key).state == "active"
        for incomplete in {"CERT": cert, "KEY": key}, {"ENDPOINTS_CA": ca}:
            with pytest.raises(Rejected):
                get(server, 0.5, **incomplete)


@pytest.mark.parametrize("size", [2, 3])
def test_a_waiter_that_gives_up_leaves_no_connection_taken(size):
    async def wait(turn):
        await asyncio.wait([asyncio.wrap_future(turn)])

    async def give_up(turn):
        raise TimeoutError

    async def main():
        admission = Admission(size)
        await admission.enter(2, give_up)
        with pytest.raises(TimeoutError):
            await admission.enter(2, give_up)
        canceled, patient = (asyncio.create_task(admission.enter(2, wait)) for _ in range(2))
        await asyncio.sleep(0)  # lets both queue
        canceled.cancel()
        admission.leave()  # admits the canceled one, which must pass its place on
        await patient
        await admission.enter(1, give_up)
        with pytest.raises(TimeoutError):
            await admission.enter(1, give_up)

    asyncio.run(main())
