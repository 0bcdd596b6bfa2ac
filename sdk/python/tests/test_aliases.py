"""An alias from a `type` statement behaves like its target."""

from dataclasses import dataclass
from decimal import Decimal
from typing import Annotated, Any, TypedDict
from uuid import UUID

import pytest
from pydantic import BaseModel, Field

from assent_tx import Refusal
from assent_tx._handlers import Handler

SHORT, LONG = Decimal("19.99"), Decimal("0.12345678901234567890123")

type Anything = Any
type Payload = dict[str, Any]
type Renamed = Payload
type Same[T] = T
type Named[T = Any] = dict[str, T]
type Reversed[V, K] = dict[K, V]
type Tree = dict[str, Tree | Any]
type Money = Decimal
type Amounts = dict[str, Amounts | Money]
type AccountId = int
type Positive = Annotated[int, Field(gt=0)]
type Many[T] = list[T]


def handler(annotation: Any, *locks: str) -> Handler:
    def function(payload: annotation) -> None: ...

    return Handler(function, ("payload",), False, locks)


@pytest.mark.parametrize(
    "alias", [Anything, Payload, Renamed, Same[Payload], Named, Named[Anything], Reversed[Any, str]], ids=str
)
def test_an_untyped_payload_keeps_its_op_and_its_decimals(alias: Any) -> None:
    payload = {"op": "pay", "amount": SHORT}
    assert repr(handler(alias).convert(payload, routed=True)) == repr(payload)


@pytest.mark.parametrize("amount", [SHORT, LONG])
@pytest.mark.parametrize(
    "alias", [Named[Payload], dict[str, Renamed | None], Named[Named[Any]], Tree, Amounts, Named[Named[Money]]], ids=str
)
def test_a_nested_decimal_stays_exact(alias: Any, amount: Decimal) -> None:
    payload = {"fees": {"card": amount}}
    assert repr(handler(alias).convert(payload)) == repr(payload)


def test_a_result_keeps_its_decimals() -> None:
    def undo(payload: Any, result: Many[Payload]) -> None: ...

    assert Handler(undo, ("payload", "result"), False).convert_result([{"amount": SHORT}]) == [{"amount": SHORT}]


def test_a_payload_is_still_validated() -> None:
    with pytest.raises(Refusal, match="greater than 0"):
        handler(Many[Positive]).convert([0])


class Model(BaseModel):
    op: str
    account: AccountId
    checked: Positive
    others: Many[Same[UUID]]


@dataclass
class Record:
    op: str
    account: AccountId
    checked: Positive
    others: Many[Same[UUID]]


class Members(TypedDict):
    op: str
    account: AccountId
    checked: Positive
    others: Many[Same[UUID]]


class Generic[T](BaseModel):
    op: str
    account: T
    checked: Positive
    others: list[UUID]


type Specialized[U] = Generic[U]


@pytest.mark.parametrize("annotation", [Model, Same[Model], Same[Record], Same[Members], Specialized[int]], ids=str)
def test_a_lock_template_and_the_op_find_their_fields(annotation: Any) -> None:
    declared = handler(annotation, "a/{account}", "b/{checked}", "c/{others}")
    assert declared.declaration["params"] == {"account": "integer", "checked": "integer", "others": "uuid[]"}
    payload = declared.convert({"op": "pay", "account": 1, "checked": 1, "others": []}, routed=True)
    assert (payload["op"] if isinstance(payload, dict) else payload.op) == "pay"
