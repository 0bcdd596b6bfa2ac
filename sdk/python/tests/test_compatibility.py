"""The settings that restore the behavior of 0.4.0."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from datetime import date

import httpx2
import pytest
from sqlalchemy import Engine, create_engine, text
from sqlalchemy.orm import Session
from support import wsgi_server

from assent_tx import AlreadyJoined, Client, ExternalCall, Participant, Tx, new_id
from assent_tx.sqlalchemy import SQLAlchemy

Notes = Callable[[], list[str]]


def write(db: Session) -> None:
    db.execute(text("INSERT INTO note VALUES ('a')"))


def test_a_second_lenient_join_does_not_abort(engine: Engine, endpoints: list[str], notes: Notes) -> None:
    def call_twice(tx: Tx[None]) -> None:
        thread.submit(service.join, tx.headers(), write).result()
        with pytest.raises(AlreadyJoined):
            thread.submit(service.join, tx.headers(), write).result()

    service = Client(endpoints, own=SQLAlchemy(engine, service="shop-db"), lenient_joins=True)
    with service, Client[None](endpoints) as caller, ThreadPoolExecutor(1) as thread:
        caller.run(call_twice)
    assert notes() == ["a"]


def test_an_ignored_bind_runs_in_the_branch(engine: Engine, endpoints: list[str], notes: Notes) -> None:
    class Routing(Session):
        def get_bind(self, *_: object, **__: object) -> Engine:
            return create_engine(engine.url)

    own = SQLAlchemy(engine, service="shop-db", session_class=Routing, ignore_binds=True)
    with Client(endpoints, own=own) as client:
        client.run(lambda tx: write(tx.db))
    assert notes() == ["a"]


@pytest.mark.parametrize(("plain", "expected"), [(False, date(2026, 1, 2)), (True, "2026-01-02")])
def test_a_plain_result_is_not_converted(plain: bool, expected: object, engine: Engine) -> None:
    seen = []
    with wsgi_server() as server:
        hotel = Participant("hotel", SQLAlchemy(engine), url=server.url, plain_results=plain)

        @hotel.external_action
        def book(payload: object, call: ExternalCall) -> None: ...

        @book.undo
        def cancel(payload: object, result: date, call: ExternalCall) -> None:
            seen.append(result)

        server.set_app(hotel.wsgi())
        httpx2.post(
            f"{server.url}/actions/book/undo",
            json={"payload": {}, "result": "2026-01-02"},
            headers={"Idempotency-Key": f"{new_id()}/1/undo"},
            trust_env=False,
            timeout=120,
        )
        hotel.stop()
    assert seen == [expected]
