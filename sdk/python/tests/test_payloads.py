"""Decimals travel exactly, whatever text surrounds them, and a payload's size does not multiply the work."""

import json
import random
from decimal import Decimal
from typing import Any

import pytest
from pydantic import BaseModel, model_serializer

from assent_tx import _decimal_fields, _json
from assent_tx._handlers import _Parameter


class Line(BaseModel):
    price: Decimal


class Order(BaseModel):
    lines: list[Line]
    fees: dict[str, Decimal]


def random_text(rng: random.Random) -> str:
    """Text from someone who knows the encoder's placeholder."""
    pieces = [_json._PLACEHOLDER] * 4 + ['"', "\\", ",", ":", "[", "}", "1.50", "\0", "é", "\ud800"]
    return "".join(rng.choices(pieces, k=rng.randrange(4)))


def random_value(rng: random.Random, depth: int) -> Any:
    match rng.randrange(5 if depth else 3):
        case 0:
            return Decimal(f"{rng.randrange(-(10**30), 10**30)}E{rng.choice([-40, -2, -1, 3])}")
        case 1:
            return random_text(rng)
        case 2:
            return rng.choice([None, True, 7])
        case 3:
            return [random_value(rng, depth - 1) for _ in range(rng.randrange(5))]
        case _:
            return {random_text(rng): random_value(rng, depth - 1) for _ in range(rng.randrange(5))}


@pytest.mark.parametrize("seed", range(5))
def test_text_is_never_taken_for_a_decimal(seed: int) -> None:
    rng = random.Random(seed)
    for _ in range(1000):
        value = random_value(rng, 3)
        assert repr(json.loads(_json.dumps(value), parse_float=Decimal)) == repr(value)  # == would ignore the scale


def test_a_nested_model_is_serialized_as_often_as_a_bare_one() -> None:
    calls = []

    class Counted(Line):
        @model_serializer(mode="wrap")
        def count(self, serialize: Any) -> Any:
            calls.append(self)
            return serialize(self)

    def count(value: Any) -> int:
        calls.clear()
        assert b'{"price":1.50}' in _json.dumps(value)
        return len(calls)

    line = Counted(price=Decimal("1.50"))
    assert count({"operations": [{"payload": line}]}) == count(line)


def test_the_schema_is_searched_once_for_each_place(monkeypatch: pytest.MonkeyPatch) -> None:
    def handle(order: Order) -> None: ...

    parameter = _Parameter(handle, 0, "payload")
    parameter.resolve()
    lines = [{"price": Decimal("0.1000000000000000000010")}] * 100
    payload = {"lines": lines, "fees": {}}
    parameter.convert(payload | {"lines": lines[:1]}, decimals=False)
    monkeypatch.setattr(_decimal_fields, "_member", lambda *_: pytest.fail("a member was searched again"))
    monkeypatch.setattr(_decimal_fields, "_element", lambda *_: pytest.fail("an element was searched again"))
    assert repr(parameter.convert(payload, decimals=False).model_dump()) == repr(payload)


def test_the_keys_of_payloads_are_not_all_remembered() -> None:
    root = _decimal_fields.root_of({"type": "dict", "values_schema": {"type": "decimal"}})
    fees = {str(n): Decimal("0.10") for n in range(2 * _decimal_fields._MAX_MEMBERS)}
    assert root.quote(fees, _decimal_fields.Unquoted()) == dict.fromkeys(fees, "0.10")
    assert len(root._members) == _decimal_fields._MAX_MEMBERS
