"""Idempotency keys in the decorator, and values that the conformance suite cannot send."""

import asyncio
import pickle
import uuid
from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any

import pytest
from sqlalchemy import text
from sqlalchemy.orm import Session
from support import wsgi_server

from assent_tx import AsyncClient, Client, KeyOutcome, OutcomeUnknown, Rejected, Replayed, Tx, UsageError


def write(tx: Tx[Session], note: str) -> str:
    tx.db.execute(text("INSERT INTO note VALUES (:note)"), {"note": note})
    return tx.id


def test_decorated_function_runs_once_per_key(client: Client[Session], notes: Callable[[], list[str]]) -> None:
    once = client.transactional(idempotency_key=lambda note: f"note/{note}")(write)
    first = once("a")
    with pytest.raises(Replayed, match="note/a") as raised:
        once("a")
    once("b")
    assert notes() == ["a", "b"]
    assert pickle.loads(pickle.dumps(raised.value)).transaction.id == first


@pytest.mark.parametrize("key", [None, 4711, b"order", "order/\ud800"], ids=ascii)
def test_invalid_key_is_rejected(client: Client[Session], key: Any) -> None:
    with pytest.raises(Rejected, match="idempotency key must be"):
        client.transactional(idempotency_key=lambda _: key)(write)("a")
    with pytest.raises(Rejected, match="idempotency key must be"):
        client.submit([], idempotency_key=key)


def test_misspelled_option_is_rejected(endpoints: list[str]) -> None:
    options: Any = {"idempotencyKey": "k"}
    with Client[Session](endpoints) as client:
        with pytest.raises(TypeError, match="idempotencyKey"):
            client.run(print, **options)
        with pytest.raises(TypeError, match="idempotencyKey"):
            client.submit([], **options)


def test_unknown_outcome_advises_a_repeat() -> None:
    def gateway(_: object, start_response: Callable[..., object]) -> list[bytes]:
        start_response("403 Forbidden", [("Assent-Cluster", "c")])
        return [b""]

    with (
        wsgi_server(gateway) as server,
        Client[None]([server.url]) as client,
        pytest.raises(OutcomeUnknown, match="same idempotency key"),
    ):
        client.submit([], idempotency_key="k")


def test_decorator_rejects_a_constant_key(client: Client[Session]) -> None:
    constant: Any = "note/{note}"
    with pytest.raises(UsageError, match="all calls would share it"):
        client.transactional(idempotency_key=constant)(write)


def test_outcome_of_a_key(client: Client[Session], endpoints: list[str], notes: Callable[[], list[str]]) -> None:
    async def with_asyncio() -> KeyOutcome:
        async with AsyncClient[Any](endpoints) as other:
            return await other.outcome(key, deadline=120)

    def ask_while_open(tx: Tx[Session]) -> str:
        with pytest.raises(Rejected, match=r"IDEMPOTENCY_KEY_IN_USE|UNAVAILABLE"):  # the latter on a slow machine
            client.outcome(key, deadline=0.5)
        return write(tx, "a")

    key = f"cart/{uuid.uuid4()} ?&#+%é"
    unknown = client.outcome(key, deadline=120)
    assert (unknown.state, unknown.transaction, unknown.identity) == ("no_record", None, None)
    assert unknown.known_since <= datetime.now(UTC)
    with pytest.raises(ZeroDivisionError):
        client.run(lambda _: 1 / 0, idempotency_key=key)
    assert client.outcome(key, deadline=120).state == "aborted"
    id = client.run(ask_while_open, idempotency_key=key)
    known = asyncio.run(with_asyncio())
    assert known.transaction
    assert (known.state, known.transaction.id) == ("committed", id)
    with pytest.raises(Rejected, match="idempotency key must be"):
        client.outcome("")
