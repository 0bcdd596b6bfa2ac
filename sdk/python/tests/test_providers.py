"""External actions that take long: their timeouts, the clients' deadlines, other calls meanwhile, and shutdown."""

import asyncio
import io
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

import httpx2
import pytest
from local_commits import Note
from sqlalchemy import Engine
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.orm import Session
from support import driver_url, eventually, free_ports

from assent_tx import Client, ExternalCall, Operation, OutcomeUnknown, Participant, UsageError, _protocol, new_id
from assent_tx.sqlalchemy import AsyncSQLAlchemy, SQLAlchemy, commit, reserve_first
from assent_tx.testing import Coordinator

PATIENCE = 120


class Provider:
    """Keeps every charge waiting until the test sets `responds`."""

    def __init__(self, service: Participant[Any], **options: Any):
        self.calls: list[ExternalCall] = []
        self.responds = threading.Event()

        @service.external_action(**options)
        def charge(payload: dict[str, Any], call: ExternalCall) -> str:
            self.calls.append(call)
            self.responds.wait(payload.get("seconds", PATIENCE))
            return "charged"

        charge.undo(lambda payload, result, call: None)
        service.action(name="note")(lambda db, payload: "noted")


def post(url: str, action: str, client: Any = httpx2) -> Any:
    headers = {"Idempotency-Key": f"{new_id()}/1/do"}
    return client.post(f"{url}/actions/{action}/do", json={}, headers=headers, timeout=PATIENCE).json()


@contextmanager
def listening(name: str, engine: Engine, endpoints: list[str], **options: Any) -> Iterator[tuple[Any, Provider]]:
    (port,) = free_ports(1)
    service = Participant(name, SQLAlchemy(engine), url=f"http://127.0.0.1:{port}", endpoints=endpoints)
    provider = Provider(service, **options)
    service.start(listen=f"127.0.0.1:{port}")
    try:
        service.wait_registered(PATIENCE)
        yield service, provider
    finally:
        provider.responds.set()
        service.stop()


@pytest.mark.parametrize("timeout", [0, -1, float("inf"), float("nan")])
def test_a_timeout_must_be_a_duration(engine: Engine, timeout: float) -> None:
    with pytest.raises(UsageError, match="timeout of charge"):
        Provider(Participant("pay", SQLAlchemy(engine), url="http://127.0.0.1:1"), timeout=timeout)


def test_only_a_default_deadline_follows_the_timeout(
    engine: Engine, endpoints: list[str], notes: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Scaled down, every default deadline is 3 s. That is enough for one response, and too short for the charge.
    monkeypatch.setattr(_protocol, "_SUBMIT_TIMEOUT", 0.001)
    monkeypatch.setattr(_protocol, "_RUN_TIMEOUT", 0.001)
    monkeypatch.setattr(_protocol, "_GRACE", 3)
    monkeypatch.setattr("assent_tx._nodes._HOLD", 0.1)
    charge = Operation("slow-pay", {"seconds": 3.5}, action="charge")

    def local_commit() -> None:
        with Session(engine) as session:
            session.add(Note(text="committed"))
            commit(client, session, "shop-db", [charge])

    def reserving_first() -> None:
        with Session(engine) as session, reserve_first(client, session, "shop-db", [charge]):
            session.add(Note(text="reserved"))

    def with_a_deadline() -> None:
        with pytest.raises(OutcomeUnknown):
            client.submit([Operation("slow-pay", {}, action="charge")], deadline=3)

    def submission() -> None:
        client.submit([charge])

    def step() -> None:
        client.run(lambda tx: tx.act("slow-pay", "charge", charge.payload))

    paths = submission, local_commit, reserving_first, step, with_a_deadline
    with listening("slow-pay", engine, endpoints), Client(endpoints) as client, ThreadPoolExecutor(5) as threads:
        for running in [threads.submit(path) for path in paths]:
            running.result()
    assert notes() == ["committed", "reserved"]


def test_slow_charges_delay_no_other_call(engine: Engine, endpoints: list[str]) -> None:
    count = 2 * 128  # one node's calls of actions and of messages
    with (
        ThreadPoolExecutor(count) as threads,
        httpx2.Client(limits=httpx2.Limits(max_connections=None), trust_env=False) as client,
        listening("busy-pay", engine, endpoints) as (service, provider),
    ):
        charges = [threads.submit(post, service.url, "charge", client) for _ in range(count)]
        eventually(lambda: len(provider.calls) == count)
        with Client(endpoints) as caller:
            noted = caller.submit([Operation("busy-pay", {}, action="note")], wait="completed", timeout=PATIENCE)
        assert noted.state == "committed"
        provider.responds.set()
        assert {charge.result() for charge in charges} == {"charged"}


def test_a_synchronous_charge_does_not_block_an_event_loop(database: str, assent_coordinator: Coordinator) -> None:
    engine = create_async_engine(driver_url(database, "asyncpg"))
    service = Participant("async-pay", AsyncSQLAlchemy(engine), url="http://127.0.0.1:1")
    provider = Provider(service)

    @service.external_action
    async def release(payload: dict[str, Any], call: ExternalCall) -> bool:
        await asyncio.sleep(0)
        return len(provider.calls) == 1 and not charge.done()

    assent_coordinator.start_participant(service)
    url = httpx2.get(f"{assent_coordinator.url}/v1/services/async-pay").json()["http"]["in_doubt"]
    url = url.removesuffix("/in-doubt")
    with ThreadPoolExecutor(1) as thread:
        charge = thread.submit(post, url, "charge")
        eventually(lambda: provider.calls)
        assert post(url, "release") is True
        provider.responds.set()
        assert charge.result() == "charged"


PROGRAM = """
import signal, sys
from sqlalchemy import create_engine
from assent_tx import Participant
from assent_tx.sqlalchemy import SQLAlchemy

database, endpoint, address = sys.argv[1:]
service = Participant("leaving", SQLAlchemy(create_engine(database)), url=f"http://{address}", endpoints=[endpoint])

@service.external_action
def charge(payload, call):
    print("charging", flush=True)
    return input()

charge.undo(lambda payload, result, call: None)
service.action(name="note")(lambda db, payload: None)
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
service.start(listen=address)
service.wait_registered(120)
print("registered", flush=True)
signal.pause()
"""


def test_a_process_that_exits_deregisters_and_finishes_its_charge(
    database: str, engine: Engine, endpoints: list[str]
) -> None:
    def instances() -> int:
        return len(httpx2.get(f"{endpoints[0]}/v1/services/leaving").json()["instances"])

    with listening("leaving", engine, endpoints), ThreadPoolExecutor(1) as thread:  # the last instance would stay
        address = f"127.0.0.1:{free_ports(1)[0]}"
        command = [sys.executable, "-c", PROGRAM, database, endpoints[0], address]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
            try:
                assert (process.stdout.readline(), instances()) == ("registered\n", 2)
                charge = thread.submit(post, f"http://{address}", "charge")
                assert process.stdout.readline() == "charging\n"
                process.send_signal(signal.SIGTERM)
                eventually(lambda: instances() == 1)
                process.communicate("charged\n", PATIENCE)
                assert (charge.result(), process.returncode) == ("charged", 0)
            finally:
                process.kill()


@pytest.mark.parametrize(("timeout", "is_awaited"), [(PATIENCE, True), (0.01, False)])
def test_stop_waits_for_a_charge_until_its_timeout(engine: Engine, timeout: float, is_awaited: bool) -> None:
    service = Participant("mounted-pay", SQLAlchemy(engine), url="http://127.0.0.1:1")
    provider = Provider(service, timeout=timeout)
    environ = {"REQUEST_METHOD": "POST", "PATH_INFO": "/actions/charge/do", "REMOTE_ADDR": "127.0.0.1"}
    environ |= {"CONTENT_TYPE": "application/json", "CONTENT_LENGTH": "2", "HTTP_IDEMPOTENCY_KEY": f"{new_id()}/0/do"}
    with ThreadPoolExecutor(2) as threads:
        try:
            charge = threads.submit(service.wsgi(), environ | {"wsgi.input": io.BytesIO(b"{}")}, lambda *_: None)
            eventually(lambda: provider.calls)
            stopping = threads.submit(service.stop)
            if is_awaited:
                with pytest.raises(TimeoutError):
                    stopping.result(0.2)
            else:
                stopping.result(PATIENCE)
                assert not charge.done()
        finally:
            provider.responds.set()
