"""Handlers are tested without a coordinator."""

import sys
import unittest
from collections.abc import Callable
from contextlib import suppress
from types import SimpleNamespace
from typing import Any

import pytest
from local_commits import NOTHING, Note, Stored, django_execute, django_insert, guide_example, pay
from sqlalchemy import Engine, select, text
from sqlalchemy.orm import Session

from assent_tx import Aborted, Client, Operation, Refusal, Rejected, Replayed, UsageError
from assent_tx.sqlalchemy import add, commit
from assent_tx.testing import Recorded, Recorder

CHARGE = Operation("cards", {"cents": 5}, action="charge")


def respond(op: Operation) -> str:
    if op.payload.get("text") == "refused":
        raise Refusal("no funds", code="insufficient")
    return f"from {op.service}"


@pytest.mark.parametrize("server", ["engine", "maria"])
def test_session_inside_the_transaction_of_a_test(server: str, request: Any) -> None:
    recorder = Recorder(respond)
    with request.getfixturevalue(server).connect() as outer:

        def place(note: str, op: Operation, **options: Any) -> None:
            with Session(outer, join_transaction_mode="create_savepoint") as session:
                with suppress(KeyError), session.begin_nested():
                    add(session, pay("undone"))
                    raise KeyError
                session.add(Note(text=note))
                add(session, op)
                commit(recorder, session, "shop-db", **options)

        outer.execute(text("DELETE FROM note"))
        place("first", pay(), idempotency_key="cart/1", labels={"cart": "1"})
        with pytest.raises(Replayed):
            place("duplicate", pay(), idempotency_key="cart/1")
        with pytest.raises(Rejected, match="IDEMPOTENCY_KEY_CONFLICT"):
            place("different", CHARGE, idempotency_key="cart/1")
        with pytest.raises(Aborted, match="VOTED_NO") as refused:
            place("refused", pay("refused"), idempotency_key="cart/2")
        place("second", CHARGE)
        assert outer.scalars(select(Note.text).order_by(Note.text)).all() == ["first", "second"]
    assert (refused.value.service, refused.value.code) == ("till", "insufficient")
    assert [(each.service, each.idempotency_key, each.labels) for each in recorder.submissions] == [
        ("shop-db", "cart/1", {"cart": "1"}),
        ("shop-db", None, {}),
    ]
    assert [each.operations for each in recorder.submissions] == [[pay()], [CHARGE]]
    assert [recorder.outcome(key).state for key in ("cart/1", "cart/2")] == ["committed", "no_record"]


def test_results_are_scripted(engine: Engine, notes: Callable[[], list[str]]) -> None:
    seen: list[Any] = []
    with Session(engine) as session:
        session.add(Note(text="order"))
        commit(Recorder(respond), session, "shop-db", [pay(), CHARGE, pay()], before_commit=seen.append)
    till, cards = seen[0].branches
    assert (till.results, cards.action, cards.result) == (["from till"] * 2, "charge", "from cards")
    assert notes() == ["order"]


def test_example_of_the_guide_stores_a_result(
    engine: Engine, notes: Callable[[], list[str]], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(sys.modules, "shop", SimpleNamespace(assent=Recorder(respond)))
    order: Any = Note(text="order")
    order.id, order.customer, order.price = 1, "ada", 5
    with Session(engine) as session:
        guide_example("paid.py")["pay"](session, order)
    assert (notes(), order.charge_id) == (["order"], "from pay")


@pytest.mark.usefixtures("django_database")
def test_django_example_pays_only_for_an_order(notes: Callable[[], list[str]], monkeypatch: Any) -> None:
    from django.db import IntegrityError

    from assent_tx.django import atomic

    recorder = Recorder()
    monkeypatch.setitem(sys.modules, "orders", SimpleNamespace(assent=recorder))
    place_order = guide_example("placing.py")["place_order"]
    cart = SimpleNamespace(id=1, price=5, order_set=SimpleNamespace(create=lambda price: django_insert("order")))
    for _ in range(2):
        with atomic(recorder, "shop-db"), suppress(IntegrityError):  # a view that catches the order's failure
            place_order(cart)
    assert (notes(), [each.idempotency_key for each in recorder.submissions]) == (["order"], ["cart/1"])


def test_key_needs_no_operation(engine: Engine) -> None:
    with Recorder() as recorder, Session(engine) as session:
        commit(recorder, session, "shop-db", idempotency_key="order/1")
        with pytest.raises(Replayed):
            commit(recorder, session, "shop-db", idempotency_key="order/1")


def test_other_calls_are_rejected() -> None:
    with Recorder() as recorder, pytest.raises(UsageError, match="only local commits"):
        recorder.submit([pay()])


def run_test_case(using: str, test: Callable[[Any], None]) -> None:
    from django.test import TestCase

    result = unittest.TestResult()
    unittest.TestSuite([type("Case", (TestCase,), {"databases": {using}, "test": test})("test")]).run(result)
    assert (result.testsRun, result.errors + result.failures) == (1, [])


@pytest.mark.usefixtures("django_maria")
@pytest.mark.parametrize("using", ["default", "maria", "sqlite"])
def test_django_test_case(using: str) -> None:
    from django.db import transaction

    from assent_tx.django import atomic

    recorder = Recorder(respond)

    def place(note: str) -> None:
        with atomic(recorder, "shop-db", using=using) as submission:
            savepoint = transaction.savepoint(using)
            submission.add(pay("undone"))
            transaction.savepoint_rollback(savepoint, using)
            django_insert(note, using)
            submission.add(pay(note))
            transaction.on_commit(print, using)

    def test(case: Any) -> None:
        django_execute("CREATE TABLE note (text text)" if using == "sqlite" else "DELETE FROM note", using=using)
        with case.captureOnCommitCallbacks(using=using) as hooks:
            place("first")
            with pytest.raises(Aborted):
                place("refused")
            place("second")
        with pytest.raises(UsageError, match="outermost"), transaction.atomic(using):  # as in production
            place("nested")
        assert hooks == [print, print]
        assert django_execute("SELECT text FROM note ORDER BY 1", using=using) == ["first", "second"]

    run_test_case(using, test)
    assert recorder.submissions == [Recorded("shop-db", [pay(note)], None, {}) for note in ("first", "second")]


@pytest.mark.usefixtures("django_database")
def test_django_test_case_submits_nothing_with_a_real_client(client: Client[Any], stored: Stored) -> None:
    from assent_tx.django import atomic

    def test(_: object) -> None:
        django_execute("CREATE TEMPORARY TABLE late (n int UNIQUE INITIALLY DEFERRED)")
        with atomic(client, "shop-db") as submission:
            django_insert("order")
            submission.add(pay())
        assert django_execute("SELECT text FROM note") == ["order"]
        django_execute("INSERT INTO late VALUES (1), (1)")  # the constraint is still deferred
        django_execute("DELETE FROM late")

    run_test_case("default", test)
    assert stored() == NOTHING
