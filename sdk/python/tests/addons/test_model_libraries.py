"""The models of SQLModel and Django Ninja are checked, although their base classes get the raw payload."""

from importlib import import_module
from typing import Any

import pytest
import sqlmodel
from django.conf import settings
from django.utils.functional import empty
from pydantic import model_validator

from assent_tx._handlers import Handler

settings.configure()  # Ninja reads the settings when it is imported
ninja = import_module("ninja")
settings._wrapped = empty  # other tests configure their own


class Line(sqlmodel.SQLModel):
    cents: int = sqlmodel.Field(alias="Cents")


class Order(sqlmodel.SQLModel):
    lines: list[Line]


class Initialized(Line):
    def __init__(self, **members: Any):
        super().__init__(Cents=members["old"])


class Row(sqlmodel.SQLModel, table=True):
    id: int = sqlmodel.Field(primary_key=True, alias="ID")


class Price(ninja.Schema):
    cents: int = ninja.Field(alias="Cents")


class Discounted(Price):
    discount: int


class Basket(ninja.Schema):
    prices: list[Price | Discounted]
    city: str = ninja.Field("", alias="address.city")


class Resolved(ninja.Schema):
    cents: int

    @staticmethod
    def resolve_cents(payload: dict[str, int]) -> int:
        return payload["old"]


class Inheriting(Resolved): ...


class Wrapped(Price):
    @model_validator(mode="wrap")
    @classmethod
    def upgrade(cls, payload: Any, validate: Any) -> Any:
        return validate({"Cents": payload["old"]})


def handler(annotation: Any) -> Handler:
    def handle(payload: annotation) -> None: ...

    return Handler(handle, ("payload",), False)


@pytest.mark.parametrize(
    ("model", "payload", "unknown"),
    [
        (Order, {"lines": [{"Cents": 1, "x": 1}], "y": 1}, ["lines[].x", "y"]),
        (Price, {"Cents": 1, "x": 1}, ["x"]),
        (Basket, {"prices": [{"Cents": 1, "discount": "text"}], "address.city": "Oslo"}, ["prices[].discount"]),
    ],
)
def test_a_plain_model_is_checked(model: Any, payload: Any, unknown: list[str]) -> None:
    declared = handler(model)
    assert declared.unknown_fields(payload, declared.convert(payload)) == unknown


def test_ninja_discards_the_members_that_it_allows() -> None:
    class Allowing(Price, extra="allow"): ...

    declared, payload, discarded = handler(Allowing), {"Cents": 1, "x": 1}, set()
    converted = declared.convert(payload)
    assert declared.unknown_fields(payload, converted, discarded=discarded) == []
    assert (converted.model_dump(), discarded) == ({"cents": 1}, {"x"})


@pytest.mark.parametrize("model", [Initialized, Row, Resolved, Inheriting, Wrapped])
def test_a_model_that_may_read_any_member_gets_a_warning_instead(model: Any) -> None:
    declared, payload = handler(model), {"old": 1, "id": 1}
    assert declared.unknown_fields(payload, declared.convert(payload)) == []
    assert declared.shape.hides_fields
