"""What a new version can check before it is deployed, and how it declines a call."""

import hashlib
import io
import json
from collections.abc import Iterator
from contextlib import suppress
from typing import Any
from wsgiref.handlers import SimpleHandler

import httpx2
import pytest
from pydantic import BaseModel, create_model, field_validator
from sqlalchemy import Engine, create_engine
from support import free_ports

from assent_tx import Aborted, Client, Operation, Participant, Refusal, Rejected, _pending, new_id
from assent_tx.sqlalchemy import SQLAlchemy
from assent_tx.testing import Coordinator

UNUSED = "http://127.0.0.1:1"  # never registered or called


class Order(BaseModel):
    order: int


class Booking(Order):
    nights: int = 1


def version(endpoints: list[str], action: Any, undo: Any, message: Any, token: str = "read-data") -> Participant[Any]:
    """Return a version of a service whose undo and message keep failing. It has no database."""
    database = SQLAlchemy(create_engine("postgresql+psycopg://127.0.0.1:1/unused"))
    service = Participant("hotel", database, url="https://hotel.invalid", endpoints=endpoints, token=token)

    @service.action
    def book(db: object, payload: action) -> None:
        if payload.order < 0:
            raise Refusal("sold out")

    def cancel(db: object, payload: undo, result: None) -> None:
        raise ConnectionError

    def announce(db: object, payload: message) -> None:
        raise ConnectionError

    if undo:
        book.undo(cancel)
    if message:
        service.action(announce)
    return service


@pytest.fixture(scope="module")
def pending(assent_database: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[str]]:
    """The endpoints of a coordinator with one pending undo and two pending messages. Each token names its role."""
    identities = [
        {"name": role, "roles": [role], "tokens": ["sha256:" + hashlib.sha256(role.encode()).hexdigest()]}
        for role in ("admin", "read-data", "read", "register")
    ]
    file = tmp_path_factory.mktemp("secure") / "identities.yaml"
    file.touch(0o600)
    file.write_text(json.dumps({"identities": identities}))
    with Coordinator("--identities", str(file)) as coordinator, Client(coordinator.url, token="admin") as client:
        first = version([UNUSED], Booking, Booking, Booking, token="register")
        coordinator.start_participant(first, SQLAlchemy(create_engine(assent_database)))
        payload = {"order": 1, "nights": 2}
        book, announce = (Operation("hotel", payload, action=name) for name in ("book", "announce"))
        for _ in range(2):
            client.submit([book, announce], wait="decided", timeout=120)
        with suppress(Aborted):
            client.submit([book, Operation("hotel", {"order": -1}, action="book")], wait="decided", timeout=120)
        yield [coordinator.url]


class Stricter(Booking):
    @field_validator("nights")
    @classmethod
    def check(cls, nights: int) -> int:
        raise KeyError(nights)


WithCurrency = create_model("WithCurrency", __base__=Booking, currency=(str, ...))


@pytest.mark.parametrize(
    ("types", "problems"),
    [
        ((Booking, Booking, Booking), []),
        ((WithCurrency, Order, Booking), []),
        ((WithCurrency, WithCurrency, Booking), ["the undo of book: invalid payload: currency: Field required"]),
        ((Order, Order, Booking), ["the undo of book: invalid payload: book does not know 'nights'"]),
        ((Booking, None, Booking), ["this version lacks the undo of book"]),
        ((Booking, Booking, Order), ["the action announce: invalid payload: announce does not know 'nights'"] * 2),
        ((Booking, Booking, Stricter), ["the action announce: a validator of its payload raised KeyError"] * 2),
        ((Booking, Booking, None), ["this version lacks the action announce"] * 2),
    ],
)
def test_check_pending(
    pending: list[str], types: tuple[Any, ...], problems: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_pending, "_PAGE_SIZE", 1)
    found = [text.partition(": ")[2] for text in version(pending, *types).check_pending()]
    assert [text[: len(problem)] for text, problem in zip(found, problems, strict=True)] == problems


def test_check_pending_skips_a_transaction_that_is_gone(pending: list[str], monkeypatch: pytest.MonkeyPatch) -> None:
    def get(nodes: Any, path: str) -> Any:
        response = real_get(nodes, path)
        if "?" in path:
            response["transactions"] = [{"id": new_id()}, *response.get("transactions", ())]
        return response

    real_get = _pending._get
    monkeypatch.setattr(_pending, "_get", get)
    assert len(version(pending, Booking, Booking, None).check_pending()) == 2


def test_the_outcome_of_a_key_names_the_identity(pending: list[str]) -> None:
    with Client(pending, token="admin") as client:
        assert client.outcome("order/1", deadline=120).identity == "admin"


@pytest.mark.parametrize("role", ["read", "register"])
def test_check_pending_fails_without_the_payloads(pending: list[str], role: str) -> None:
    with pytest.raises(Rejected, match="PERMISSION_DENIED"):
        version(pending, Booking, Booking, Booking, token=role).check_pending()


def test_a_decline_closes_the_connection_unless_wsgi_forbids_that(engine: Engine, endpoints: list[str]) -> None:
    (port,) = free_ports(1)
    service = Participant("declining", SQLAlchemy(engine), url=f"http://127.0.0.1:{port}", endpoints=endpoints)

    @service.action
    def book(db: object, payload: Order) -> None: ...

    headers = {"Idempotency-Key": f"{new_id()}/0/do", "Assent-On-Misfit": "decline"}
    service.start(listen=f"127.0.0.1:{port}")
    try:
        response = httpx2.post(f"{service.url}/actions/book/do", json={}, headers=headers, timeout=120)
    finally:
        service.stop()
    assert (response.status_code, response.headers["connection"]) == (421, "close")

    environ = {"HTTP_" + name.upper().replace("-", "_"): value for name, value in headers.items()}
    environ |= {"REQUEST_METHOD": "POST", "PATH_INFO": "/actions/book/do", "REMOTE_ADDR": "127.0.0.1"}
    environ |= {"CONTENT_TYPE": "application/json", "CONTENT_LENGTH": "2", "SERVER_PROTOCOL": "HTTP/1.1"}
    output = io.BytesIO()
    SimpleHandler(io.BytesIO(b"{}"), output, io.StringIO(), environ).run(
        service.wsgi()
    )  # it rejects hop-by-hop headers
    assert output.getvalue().startswith(b"HTTP/1.0 421")
