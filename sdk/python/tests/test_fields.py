"""A field is unknown only if pydantic drops it. The conformance suite tests what a participant then responds."""

import dataclasses
from collections import OrderedDict, defaultdict, deque
from collections.abc import Sequence
from decimal import Decimal
from typing import Annotated, Any, Literal, NamedTuple, NotRequired, TypedDict

import pydantic
import pytest
from pydantic import (
    AfterValidator,
    AliasChoices,
    AliasPath,
    BaseModel,
    BeforeValidator,
    Discriminator,
    Field,
    OnErrorOmit,
    RootModel,
    Secret,
    Tag,
    computed_field,
    model_validator,
    with_config,
)
from pydantic.alias_generators import to_camel
from sqlalchemy import create_engine

from assent_tx import Action, Participant, _json
from assent_tx._handlers import Handler
from assent_tx._misfits import Misfit, Policy, declined, policy_of
from assent_tx.sqlalchemy import SQLAlchemy


class A(BaseModel):
    a: int


class B(BaseModel):
    b: int


class AB(A):
    b: int


class Ignoring(BaseModel, extra="ignore"):
    inner: A | None = None


class Inheriting(Ignoring): ...


class Collecting(BaseModel, extra="allow"):
    __pydantic_extra__: dict[str, A]


class Forbidding(BaseModel, extra="forbid"):
    a: int


class Camel(BaseModel, alias_generator=to_camel):
    zip_code: int = 0


class CamelOrName(Camel, validate_by_name=True): ...


class NameOnly(Camel, validate_by_alias=False, validate_by_name=True): ...


class Picking(BaseModel):
    card: int = Field(0, validation_alias=AliasChoices("card", "credit card"))
    address: A | None = None
    zip: int = Field(0, validation_alias=AliasPath("address", "zip"))


class Renaming(BaseModel):
    inner: A

    @model_validator(mode="before")
    @classmethod
    def upgrade(cls, value: dict[str, Any]) -> dict[str, Any]:
        return {"inner": {"a": value["inner"]["old"] + value["extra"]}}


class Initialized(A):
    def __init__(self, **members: Any):
        super().__init__(a=members["old"])


class Sorting(BaseModel):
    items: list[A | B]

    @model_validator(mode="after")
    def rearrange(self) -> Sorting:
        self.items.reverse()
        return self


class Totaled(A):
    @computed_field(alias="Total")
    def total(self) -> int:
        return self.a


class Cat(BaseModel):
    kind: Literal["cat"]
    lives: int = 9


class Dog(BaseModel):
    kind: Literal["dog"]
    tricks: int = 0


class Tree(BaseModel):
    children: list[Tree] = []


class Page[T](BaseModel):
    items: list[T]


@dataclasses.dataclass(slots=True)
class Plain:
    inner: A | AB
    scale: dataclasses.InitVar[int] = 1
    derived: int = dataclasses.field(init=False, default=0)


@with_config(extra="ignore")
@dataclasses.dataclass
class OpenPlain:
    a: int


@pydantic.dataclasses.dataclass
class Validated:
    a: int = Field(alias="A")


class Keys(TypedDict):
    a: int


class MoreKeys(Keys):
    b: NotRequired[int]


@with_config(extra="ignore")
class OpenKeys(TypedDict):
    a: int


class ExtraItems(TypedDict, extra_items=A): ...


class Pair(NamedTuple):
    first: A
    second: B


type Pet = Annotated[Cat | Dog, Field(discriminator="kind")]
type Nested = A | list[Nested]
type Chosen = Annotated[Annotated[A, Tag("a")] | Annotated[B, Tag("b")], Discriminator(lambda value: value["type"])]

X, BOTH = {"a": 1, "x": 1}, {"a": 1, "b": 1}


def handler(annotation: Any) -> Handler:
    def handle(payload: annotation) -> None: ...

    return Handler(handle, ("payload",), False)


@pytest.mark.parametrize(
    ("annotation", "payload", "unknown"),
    [
        (A, X | {"absent": None, "empty": {}}, ["empty", "x"]),
        (A | None, X, ["x"]),
        (Any, X, []),
        (dict[str, Any], {"k": X}, []),
        (Ignoring, {"x": 1, "inner": X}, ["inner.x"]),
        (Inheriting, {"x": 1}, []),
        (Collecting, {"k": X}, ["*.x"]),
        (Camel, {"zipCode": 1, "zip_code": 1}, ["zip_code"]),
        (CamelOrName, {"zip_code": 1}, []),
        (NameOnly, {"zipCode": 1, "zip_code": 1}, ["zipCode"]),
        (Picking, {"credit card": 1, "address": {"a": 1, "zip": 1}, "zip": 1}, ["zip"]),
        (Totaled, {"a": 1, "Total": 1}, []),
        (Tree, {"children": [{"children": [{"x": 1}]}, {"y": 1}]}, ["children[].children[].x", "children[].y"]),
        (Page[A], {"items": [X, X]}, ["items[].x"]),
        (Nested, [[X], {"a": 1}], ["[][].x"]),
        # The user's code gets the raw value.
        (Renaming, {"inner": {"old": 1}, "extra": 1}, []),
        (Initialized, {"old": 1}, []),
        (Annotated[A, BeforeValidator(lambda value: {"a": value["old"]})], {"old": 1}, []),
        (Annotated[list[A], BeforeValidator(lambda value: value["all"])], {"all": [X]}, []),
        (Chosen, {"type": "a", "a": 1}, []),
        (list[OnErrorOmit[A]], [{"b": 1}], []),
        # Other classes.
        (Plain, {"inner": BOTH, "scale": 2, "derived": 0, "x": 1}, ["x"]),
        (Plain, {"inner": {"a": 1, "b": "text"}}, ["inner.b"]),
        (OpenPlain, X, []),
        (Validated, {"A": 1, "a": 1}, ["a"]),
        (Keys, X, ["x"]),
        (OpenKeys, X, []),
        (ExtraItems, {"k": X}, ["*.x"]),
        (Secret[A], X, ["x"]),
        # Containers.
        (Pair, [{"a": 1}, {"b": 1, "x": 1}], ["[].x"]),
        (tuple[A, B], [{"a": 1}, {"b": 1}], []),
        (tuple[A, ...], [{"a": 1}, X], ["[].x"]),
        (Sequence[A], [X], ["[].x"]),
        (deque[A | B], [{"b": 1}, X], ["[].x"]),
        (dict[int, A], {"1": X, "01": X}, ["*.x"]),
        (OrderedDict[str, A], {"k": X}, ["*.x"]),
        (defaultdict[str, list[A]], {"k": [X]}, ["*[].x"]),
        # Unions.
        (list[Pet], [{"kind": "cat", "tricks": 1}, {"kind": "dog", "tricks": 1}], ["[].tricks"]),
        (list[A | AB | str | None], [{"a": 1}, "text", None, BOTH], []),
        (A | AB, {"a": 1, "b": "text"}, ["b"]),
        (Annotated[A | AB, Field(union_mode="left_to_right")], BOTH, ["b"]),
        (RootModel[A | B], BOTH, ["b"]),
        (dict[str, A | B], {"k": {"b": 1}, "l": BOTH}, ["*.b"]),
        (A | Annotated[B, BeforeValidator(dict)], X, ["x"]),
        (A | dict[str, Any], {"x": 1}, []),
        (Annotated[A | dict[str, Any], Field(union_mode="left_to_right")], X, ["x"]),
        (Keys | MoreKeys, BOTH, []),
        (Keys | MoreKeys, {"a": 1, "b": "text"}, ["b"]),
        (Sorting, {"items": [{"a": 1}, {"b": 1}]}, []),
        (Sorting, {"items": [X]}, ["items[].x"]),
        (Annotated[A | B, AfterValidator(lambda _: B(b=1))], {"a": 1}, []),
        (Annotated[A, AfterValidator(lambda _: B(b=1))] | B, {"a": 1}, []),
    ],
)
def test_unknown_fields(annotation: Any, payload: Any, unknown: list[str]) -> None:
    declared = handler(annotation)
    assert declared.unknown_fields(payload, declared.convert(payload)) == unknown


@pytest.mark.parametrize("sent", [Totaled(a=1), Plain(AB(a=1, b=1)), Camel(zipCode=1)])
def test_a_type_knows_all_that_it_sends(sent: Any) -> None:
    declared, payload = handler(type(sent)), _json.loads(_json.dumps(sent))
    assert declared.unknown_fields(payload, declared.convert(payload)) == []


@pytest.mark.parametrize(
    ("annotation", "has_fields"),
    [
        *((named, True) for named in (A, Forbidding, Ignoring, Collecting, Plain, Keys, Pet, A | None, list[A])),
        *((raw, False) for raw in (Any, dict, dict[str, A], Renaming, A | dict, list[dict], int)),
    ],
)
def test_only_a_type_with_fields_reports_that_it_has_checked(annotation: Any, has_fields: bool) -> None:
    assert handler(annotation).shape.has_fields == has_fields


@pytest.mark.parametrize(
    ("annotation", "payload", "expected"),
    [
        (Ignoring, {"x": 1, "absent": None, "inner": X}, {"x"}),
        (Page[OpenPlain], {"items": [X, {"a": 1, "y": {"z": 1}}], "z": 1}, {"items[].x", "items[].y"}),
        (dict[str, OpenKeys], {"k": X}, {"*.x"}),
        (OpenPlain | B, X, {"x"}),
        (Collecting, {"k": {"a": 1}}, set()),
        (Page[dict], {"items": [X]}, set()),
    ],
)
def test_discarded_fields(annotation: Any, payload: Any, expected: set[str]) -> None:
    declared, discarded = handler(annotation), set()
    converted = declared.convert(payload)
    unknown = declared.unknown_fields(payload, converted, discarded=discarded)
    assert (discarded, unknown) == (expected, declared.unknown_fields(payload, converted))


def test_a_do_lists_all_discarded_fields_or_sends_no_header() -> None:
    def report(*discarded: str) -> dict[str, str]:
        return Policy(is_strict=True).report(has_fields=True, unknown=(), discarded=set(discarded))

    names = [f"{number:040}" for number in range(25)]  # 1,024 bytes with their 24 commas
    assert report(*names) == {"assent-fields": "checked", "assent-dropped-fields": ",".join(names)}
    assert report(*names[1:], names[0] + "0") == report("") == {}


@pytest.mark.parametrize("mode", ["decline", "refuse"])
def test_an_undo_needs_no_field_that_its_action_has_dropped(mode: str) -> None:
    policy = policy_of({"assent-on-misfit": mode, "assent-ignore-fields": "a,%C3%A9"}, is_undo=True)
    policy.check("book", ["a", "é"])
    with pytest.raises(Misfit, match="does not know 'ab':"):
        policy.check("book", ["a", "ab"])


def test_a_participant_warns_about_models_that_it_cannot_check(caplog: pytest.LogCaptureFixture) -> None:
    class Lenient(Renaming, extra="ignore"): ...

    service = Participant("shop", SQLAlchemy(create_engine("postgresql+psycopg://")), url="http://127.0.0.1:1")
    types = {"a": Renaming, "b": list[Initialized], "c": A, "d": dict, "e": Lenient, "f": Page[Renaming]}
    for name, annotation in types.items():

        def handle(db: object, payload: annotation) -> None: ...

        (service.operation if name == "a" else service.action)(name=name)(handle)
    service._get_service()
    service._get_service()
    [warning] = caplog.messages
    assert "the models of a, b get" in warning


def test_a_union_can_select_its_choice_by_op() -> None:
    class Debit(BaseModel):
        op: Literal["debit"]

    class Credit(BaseModel):
        op: Literal["credit"]

    assert handler(Debit | Credit).convert({"op": "credit"}, routed=True) == Credit(op="credit")


@pytest.mark.parametrize("annotation", [AB, Forbidding, AB | Cat])
def test_an_action_that_cannot_decode_a_payload_still_judges_its_undo(annotation: Any) -> None:
    def book(db: object, payload: annotation) -> None: ...

    def cancel(db: object, payload: A, result: None) -> None: ...

    action = Action(book, False, lambda: None)
    action.undo(cancel)
    assert action._decode("undo", {"a": 1}, False, Policy(is_strict=True)) == (A(a=1), [])
    with pytest.raises(Misfit, match="book does not know 'x'"):
        action._decode("undo", X, False, Policy(is_strict=True))


@pytest.mark.parametrize(
    ("annotation", "payload", "text"),
    [
        (dict[str, list[A]], {"private": [{"a": Decimal("1.5")}]}, r"payload: \*\.0\.a: "),
        (Pet, {"kind": "private"}, "'kind' should be one of 'cat', 'dog'"),
        (Forbidding, X, "payload: x: Extra inputs"),
    ],
)
def test_an_error_quotes_only_names(annotation: Any, payload: Any, text: str) -> None:
    with pytest.raises(Misfit, match=text) as misfit:
        handler(annotation).convert(payload)
    assert "private" not in misfit.value.reason


def test_any_name_has_a_token() -> None:
    names = ["a~ b", "\ud800", "é" * 30, "é" * 31]
    tokens = _json.loads(declined([Misfit("", names)]).body)["unknown_fields"]
    assert tokens == ["%C3%A9" * 20, "%ED%A0%80", "a%7E%20b"]
    with pytest.raises(Misfit):  # an absent header must not count as the empty token
        policy_of({"assent-on-misfit": "decline"}).check("book", [""])
