"""Annotations that Python evaluates late, and whose names may exist only for type checkers."""

import asyncio
import sys
from collections.abc import Callable
from decimal import Decimal
from types import ModuleType
from typing import TYPE_CHECKING, Annotated, Any

import httpx2
import pytest
from pydantic import BaseModel, Field
from sqlalchemy import Engine, create_engine
from sqlalchemy.ext.asyncio import create_async_engine
from support import wsgi_server

from assent_tx import Client, Participant, UsageError, _json, new_id
from assent_tx._handlers import Handler
from assent_tx.sqlalchemy import AsyncSQLAlchemy, SQLAlchemy

if TYPE_CHECKING:
    from sqlalchemy.orm import Session

    from assent_tx import Tx

UNUSED_DATABASE = "postgresql+psycopg://127.0.0.1:1/unused"
IMPORTS = """
import shop
from dataclasses import dataclass
from decimal import Decimal
from typing import Annotated, Optional, TypedDict
from pydantic import AfterValidator, BaseModel, Field
"""
LINE = "class Line(BaseModel):\n    price: Decimal"
ONE = {"price": Decimal("19.99")}

# Each case has the definitions above the handler, its annotation, a value, and the path from that value to a Line.
USES = {
    "bare": ("", "Line", ONE, ""),
    "attribute": ("", "shop.Line", ONE, ""),
    "list": ("", "list[Line]", [ONE], "[0]"),
    "nested": ("", "dict[str, tuple[Line | None, ...]]", {"a": [ONE]}, "['a'][0]"),
    "Annotated": ("", "Annotated[Line, 'a note']", ONE, ""),
    "quoted": ("", "'list[Line]'", [ONE], "[0]"),
    "quoted inside": ("", "list['Line']", [ONE], "[0]"),
    "quoted in Optional": ("", "Optional['Line']", ONE, ""),
    "alias": ("type Lines = list[Line]", "Lines", [ONE], "[0]"),
    "alias of an attribute": ("type Lines = list[shop.Line]", "Lines", [ONE], "[0]"),
    "alias's argument": ("type Many[T] = list[T]", "Many[Line]", [ONE], "[0]"),
    "model": ("class Order(BaseModel):\n    lines: list[Line]", "Order", {"lines": [ONE]}, ".lines[0]"),
    "model in a list": ("class Order(BaseModel):\n    line: Line", "list[Order]", [{"line": ONE}], "[0].line"),
    "generic model": ("class Page[T](BaseModel):\n    item: T", "Page[Line]", {"item": ONE}, ".item"),
    "dataclass": ("@dataclass\nclass Order:\n    lines: list[Line]", "Order", {"lines": [ONE]}, ".lines[0]"),
    "TypedDict": ("class Order(TypedDict):\n    lines: list[Line]", "Order", {"lines": [ONE]}, "['lines'][0]"),
}

type Load = Callable[..., Participant[Any]]


@pytest.fixture
def load(monkeypatch: pytest.MonkeyPatch) -> Load:
    """Runs the parts of a module that declares the handlers of `service`, and returns that participant."""

    def run(*parts: str, database: Any = None, url: str = "http://127.0.0.1:1", **options: Any) -> Participant[Any]:
        database = database or SQLAlchemy(create_engine(UNUSED_DATABASE))
        service = Participant[Any](f"shop-{new_id()}", database, url=url, **options)
        module = ModuleType("shop")
        vars(module)["service"] = service
        monkeypatch.setitem(sys.modules, "shop", module)
        exec("\n".join([IMPORTS, *parts]), vars(module))
        return service

    return run


@pytest.mark.parametrize("use", USES)
def test_a_type_may_be_defined_after_its_handler(use: str, load: Load, engine: Engine) -> None:
    above, annotation, value, path = USES[use]
    handlers = f"""
@service.external_action
def charge(payload: {annotation}, call: Unknown) -> Unknown:
    return str(payload{path}.price)
@charge.undo
def refund(payload: {annotation}, result: {annotation}, call: list[Unknown]):
    assert payload{path}.price == result{path}.price == Decimal("19.99")
"""
    with wsgi_server() as server:
        service = load(above, handlers, LINE, database=SQLAlchemy(engine), url=server.url)
        server.set_app(service.wsgi())

        def call(phase: str, body: object) -> tuple[int, object]:
            headers = {"Idempotency-Key": f"{new_id()}/1/{phase}", "Content-Type": "application/json"}
            url = f"{server.url}/actions/charge/{phase}"
            response = httpx2.post(url, content=_json.dumps(body), headers=headers, trust_env=False, timeout=120)
            return response.status_code, response.json()

        responses = call("do", value), call("undo", {"payload": value, "result": value})
        service.stop()
    assert responses == ((200, "19.99"), (200, {}))


HANDLERS = {
    "payload of pay": "@service.operation\ndef pay(db, payload: {}): ...",
    "payload of ship": "@service.action\ndef ship(db, payload: {}): ...",
    "payload of check": "@service.action(name='a')(lambda db, payload: 1).validate\ndef check(payload: {}): ...",
    "result of refund": "@service.action(name='a')(lambda db, p: 1).undo\ndef refund(db, payload, result: {}): ...",
}


@pytest.mark.parametrize("subject", HANDLERS)
@pytest.mark.parametrize("use", USES)
def test_a_participant_does_not_start_with_an_undefined_type(use: str, subject: str, load: Load) -> None:
    above, annotation, *_ = USES[use]
    service = load(above, HANDLERS[subject].format(annotation))
    with pytest.raises(UsageError, match=f"the {subject} .* undefined name 'Line'"):
        service.start()


@pytest.mark.parametrize(
    ("above", "annotation"),
    [
        ("", "Annotated[int, positive]"),
        ("", "Annotated[int, AfterValidator(positive)]"),
        ("class Order(BaseModel):\n    count: Annotated[int, AfterValidator(positive)]", "Order"),
    ],
)
def test_a_participant_does_not_start_with_an_undefined_validator(above: str, annotation: str, load: Load) -> None:
    service = load(above, HANDLERS["payload of pay"].format(annotation))
    with pytest.raises(UsageError, match="undefined name 'positive'"):
        service.start()


@pytest.mark.parametrize("is_async", [False, True])
def test_the_lifespan_fails_with_an_undefined_type(is_async: bool, load: Load) -> None:
    database = AsyncSQLAlchemy(create_async_engine(UNUSED_DATABASE)) if is_async else None
    app = load(HANDLERS["payload of ship"].format("list[Line]"), database=database).asgi()
    sent = []

    async def receive() -> dict[str, str]:
        return {"type": "lifespan.startup"}

    async def send(message: Any) -> None:
        sent.append(message)

    asyncio.run(app({"type": "lifespan"}, receive, send))
    assert [message["type"] for message in sent] == ["lifespan.startup.failed"]
    assert "undefined name 'Line'" in sent[0]["message"]


def test_routes_that_are_served_without_a_start_run_no_action_whose_undo_cannot_run(load: Load) -> None:
    app = load(HANDLERS["result of refund"].format("list[Line]")).wsgi()
    client = httpx2.Client(transport=httpx2.WSGITransport(app), trust_env=False)
    with client, pytest.raises(UsageError, match="undefined name 'Line'"):
        client.post("http://127.0.0.1/actions/a/do", json={})


def test_a_lock_template_may_use_a_type_that_is_defined_later(load: Load, engine: Engine, endpoints: list[str]) -> None:
    source = """
class Credit(BaseModel):
    account: AccountId
@service.operation(locks=["accounts/{account}"])
def credit(db, payload: Credit): ...
type AccountId = int
"""
    with wsgi_server() as server:
        service = load(source, database=SQLAlchemy(engine), url=server.url, endpoints=endpoints)
        server.set_app(service.wsgi())
        service.start()
        try:
            service.wait_registered(120)
            registered = httpx2.get(f"{endpoints[0]}/v1/services/{service.name}", trust_env=False, timeout=120).json()
        finally:
            service.stop()
    assert registered["operations"]["credit"]["params"] == {"account": "integer"}


class Credit(BaseModel):
    account: int


def test_only_the_payload_annotation_must_exist():
    def credit(db: Session, payload: Credit) -> Session:
        return db

    assert Handler(credit, ("db", "payload"), False).convert({"account": 7}) == Credit(account=7)


def test_a_name_that_validation_does_not_need_may_be_undefined() -> None:
    class Note(BaseModel):
        text: Annotated[str, Field(description=Session.__doc__)]

    def store(payload: Note) -> None: ...

    assert Handler(store, ("payload",), False).convert({"text": "a"}).text == "a"


def test_a_result_whose_type_pydantic_cannot_build_is_plain_json() -> None:
    def refund(payload: Any, result: Engine) -> None: ...

    assert Handler(refund, ("payload", "result"), False).convert_result(ONE) == ONE


def test_transactional_function_may_name_types_for_type_checkers():
    with Client(endpoints=["http://127.0.0.1:1"]) as client:

        @client.transactional()
        def transfer(tx: Tx[Session], amount: int) -> None: ...

    assert transfer.__name__ == "transfer"
