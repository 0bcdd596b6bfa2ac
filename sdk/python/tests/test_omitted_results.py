"""Reading results that a response lacks is an error, and nothing else is."""

import copy
import dataclasses
import json
import pickle
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from typing import Any

import httpx2
import pytest
from fastapi.encoders import jsonable_encoder
from local_commits import BOTH, LONG, NOTHING, Note, Stored, django_insert, pay
from pydantic_core import to_jsonable_python
from sqlalchemy import Engine
from sqlalchemy.orm import Session
from support import wsgi_server
from test_reserve_first import Execute, Shop, new_client, order, shop, small, with_asyncpg, with_django, with_sqlalchemy

from assent_tx import (
    Aborted,
    Branch,
    Client,
    Operation,
    OutcomeUnknown,
    Replayed,
    ResultsOmittedError,
    Transaction,
    new_id,
)
from assent_tx.sqlalchemy import SQLAlchemy, commit
from assent_tx.testing import Recorder

__all__ = ["new_client", "shop", "small", "with_asyncpg", "with_django", "with_sqlalchemy"]  # fixtures

type View = dict[str, Any]
type Node = Callable[..., Client[Any]]

HOLDER = new_id()
FLAGGED = {"service": "seats", "state": "committed", "results_omitted": True}
WHOLE = {"service": "cards", "state": "done", "action": "charge", "result": "ch_1"}
REPLAY = {"id": HOLDER, "state": "committed", "idempotency_key": "cart/1", "replayed": True}
THIN = REPLAY | {"branches": [], "results_omitted": True}


def read_body(environ: View) -> bytes:
    body: bytes = environ["wsgi.input"].read(int(environ.get("CONTENT_LENGTH") or 0))
    return body


@pytest.fixture
def node() -> Iterator[Node]:
    """Returns a client whose node responds with what a function makes of the path and the body."""

    def start(respond: Callable[[str, View], View], **settings: Any) -> Client[Any]:
        def app(environ: View, start_response: Any) -> list[bytes]:
            path, body = environ["PATH_INFO"], json.loads(read_body(environ) or "{}")
            view = {} if path == "/v1/cluster" else respond(path, body)
            start_response("200 OK", [("content-type", "application/json"), ("assent-cluster", "test")])
            return [json.dumps(view).encode()]

        return cleanup.enter_context(Client([cleanup.enter_context(wsgi_server(app)).url], **settings))

    with ExitStack() as cleanup:
        yield start


@pytest.fixture
def endpoints(endpoints: list[str]) -> Iterator[list[str]]:
    """A proxy that omits all results, as a new leader does with large ones."""

    def app(environ: View, start_response: Any) -> list[bytes]:
        method, path, headers = environ["REQUEST_METHOD"], environ["PATH_INFO"], {"content-type": "application/json"}
        response = coordinator.request(method, path, content=read_body(environ), headers=headers)
        view = response.json()
        for branch in view.get("branches", []):
            branch["results_omitted"] = bool(branch.pop("results", None))
        headers["assent-cluster"] = response.headers["assent-cluster"]
        start_response(f"{response.status_code} {response.reason_phrase}", list(headers.items()))
        return [json.dumps(view).encode()]

    with httpx2.Client(base_url=endpoints[0], trust_env=False, timeout=120) as coordinator, wsgi_server(app) as proxy:
        yield [proxy.url]


def submitted(node: Node, *branches: View) -> Transaction:
    return node(lambda _, body: {"id": body["id"], "state": "committed", "branches": branches}).submit([pay()])


def replayed_by_run(client: Client[Any]) -> Transaction:
    with pytest.raises(Replayed) as replay:
        client.run(pytest.fail, idempotency_key="cart/1")
    transaction: Transaction = pickle.loads(pickle.dumps(replay.value)).transaction
    return transaction


LOOKUPS: dict[str, Callable[[Client[Any]], Any]] = {
    "submit": lambda client: client.submit([pay()], idempotency_key="cart/1"),
    "run": replayed_by_run,
    "get": lambda client: client.get(HOLDER),
    "rollback": lambda client: client.rollback(HOLDER),
    "outcome": lambda client: client.outcome("cart/1").transaction,
}


def looked_up(node: Node, how: str, view: View) -> Any:
    outcome = {"state": "committed", "transaction": view, "known_since": "2026-01-01T00:00:00Z"}
    return LOOKUPS[how](node(lambda path, _: outcome if path.endswith(":outcome") else view))


@pytest.mark.parametrize("member", ["result", "results"])
def test_only_the_flagged_branch_fails(node: Node, member: str) -> None:
    transaction = submitted(node, FLAGGED, WHOLE)
    seats, cards = transaction.branches
    with pytest.raises(ResultsOmittedError, match=r'has committed.*"seats".*do not repeat') as omitted:
        getattr(seats, member, None)  # a default must not hide the error
    error = pickle.loads(pickle.dumps(omitted.value))
    assert (error.id, error.service, error.committed) == (transaction.id, "seats", True)
    assert (isinstance(seats, Branch), seats.state, cards.result) == (True, "committed", "ch_1")
    assert [each.results_omitted for each in (transaction, seats, cards)] == [False, True, False]


def test_results_are_valid_if_only_payloads_are_omitted(node: Node) -> None:
    seats, cards = submitted(node, FLAGGED | {"results": ["12A"]}, WHOLE | {"results_omitted": True}).branches
    assert (seats.results, seats.results_omitted, cards.result) == (["12A"], False, "ch_1")


@pytest.mark.parametrize("how", LOOKUPS)
def test_replays_and_lookups_fail(node: Node, how: str) -> None:
    (seats,) = looked_up(node, how, REPLAY | {"branches": [FLAGGED]}).branches
    with pytest.raises(ResultsOmittedError, match="seats"):
        _ = seats.results
    thin = looked_up(node, how, THIN)
    with pytest.raises(ResultsOmittedError, match="its branches") as omitted:
        _ = thin.branches
    assert (omitted.value.id, omitted.value.service, omitted.value.committed) == (HOLDER, None, True)
    assert (isinstance(thin, Transaction), thin.committed, thin.results_omitted) == (True, True, True)


@pytest.mark.parametrize("view", [REPLAY | {"branches": [FLAGGED]}, THIN], ids=["flagged", "thin"])
def test_transaction_can_be_printed_compared_copied_and_serialized(node: Node, view: View) -> None:
    transaction = looked_up(node, "get", view)
    assert "results_omitted=True" in repr(transaction)
    assert transaction != looked_up(node, "get", REPLAY | {"branches": [WHOLE]})
    for duplicate in copy.copy, copy.deepcopy, copy.replace, lambda value: pickle.loads(pickle.dumps(value)):
        assert duplicate(transaction) == transaction
        with pytest.raises(ResultsOmittedError):
            _ = duplicate(transaction).branches[0].results
    for encode in dataclasses.asdict, jsonable_encoder, to_jsonable_python:
        encoded = encode(transaction)
        flagged = encoded if view is THIN else encoded["branches"][0]
        assert flagged["results_omitted"]
        assert not flagged.keys() & {"branches", "result", "results"}


def step_without_results(state: str) -> Callable[[str, View], View]:
    def respond(path: str, body: View) -> View:
        if path.endswith(":begin"):
            return {"id": body["id"], "state": "active"}
        assert not path.endswith("/commit")
        view = {"id": path.split("/")[3], "state": "aborted" if path.endswith("/rollback") else state}
        return {"transaction": view, "results_omitted": True} if path.endswith("/operations") else view

    return respond


@pytest.mark.parametrize("state", ["active", "committed"])
def test_step_fails(node: Node, state: str) -> None:
    with pytest.raises(Aborted, match=r"too large.*retried after the commit"):
        node(step_without_results(state)).run(lambda tx: tx.now("seats", {}))


def test_join_that_is_retried_after_the_commit_fails(node: Node, engine: Engine) -> None:
    client = node(step_without_results("committed"), own=SQLAlchemy(engine, service="shop-db"))
    with pytest.raises(OutcomeUnknown, match="retried after the commit"):
        client.join({"Assent-Transaction": HOLDER}, pytest.fail)


def read(transaction: Transaction) -> object:
    return transaction.branches[0].results


def read_and_catch(transaction: Transaction) -> None:
    with suppress(ResultsOmittedError):
        read(transaction)


def check_local_commit(place: Callable[[Callable[[Transaction], object]], None], stored: Stored, ignore: Any) -> None:
    with pytest.raises(ResultsOmittedError, match=r'the response for .* lacks the results of "till"') as omitted:
        place(read)
    assert (omitted.value.committed, stored()) == (False, NOTHING)
    place(ignore)
    assert stored() == BOTH


@pytest.mark.parametrize("ignore", [repr, read_and_catch])
def test_sqlalchemy_callback_rolls_back(client: Client[Any], engine: Engine, stored: Stored, ignore: Any) -> None:
    def place(callback: Callable[[Transaction], object]) -> None:
        with Session(engine) as session:
            session.add(Note(text="order"))
            commit(client, session, "shop-db", [pay()], before_commit=callback, **LONG)

    check_local_commit(place, stored, ignore)


@pytest.mark.usefixtures("django_database")
def test_django_callback_rolls_back(client: Client[Any], stored: Stored) -> None:
    from assent_tx.django import atomic

    def place(callback: Callable[[Transaction], object]) -> None:
        with atomic(client, "shop-db", **LONG) as submission:
            django_insert("order")
            submission.add(pay())
            submission.before_commit(callback)

    check_local_commit(place, stored, repr)


def test_reserving_first_rolls_back(shop: Shop, stored: Stored) -> None:
    def place(use: Callable[[Transaction], object]) -> None:
        def work(execute: Execute, transaction: Transaction) -> None:
            order(execute, transaction)
            use(transaction)

        shop.place(work)

    check_local_commit(place, stored, repr)


def test_recorder_omits_the_next_results(engine: Engine, notes: Callable[[], list[str]]) -> None:
    recorder, seen = Recorder(lambda op: op.service), []

    def store(transaction: Transaction) -> None:
        seen.append(transaction.branches[1].result)
        seen.append(read(transaction))

    def place() -> None:
        with Session(engine) as session:
            session.add(Note(text="order"))
            commit(recorder, session, "shop-db", [pay(), Operation("cards", {}, action="charge")], before_commit=store)

    recorder.omit_next_results("till")
    with pytest.raises(ResultsOmittedError, match="till"):
        place()
    assert (notes(), recorder.submissions) == ([], [])
    place()
    assert (notes(), seen) == (["order"], ["cards", "cards", ["till"]])
