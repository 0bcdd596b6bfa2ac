import pickle
from dataclasses import dataclass
from datetime import date, timedelta
from decimal import Decimal
from typing import Annotated, Literal, NamedTuple
from uuid import UUID

import pydantic
import pytest
from pydantic import BaseModel, Field, JsonValue, PlainSerializer, RootModel, SecretStr

from assent_tx import Aborted, Client, OutcomeUnknown, Rejected, UsageError, _json, new_id
from assent_tx._handlers import Handler
from assent_tx._settings import Settings


class Price(BaseModel):
    amount: Decimal = Field(alias="Amount")
    valid: timedelta


@dataclass
class Line:
    price: Price
    day: date


def test_decimals_keep_their_digits():
    digits = "12345678901234567890.1234567890"
    line = Line(Price(Amount=digits, valid=timedelta(days=1)), date(2026, 1, 2))
    encoded = _json.dumps({1: [line, "é\ud800"]})
    expected = '{"1":[{"price":{"Amount":DIGITS,"valid":"P1D"},"day":"2026-01-02"},"é\\ud800"]}'
    assert encoded.decode() == expected.replace("DIGITS", digits)
    assert str(_json.loads(encoded)["1"][0]["price"]["Amount"]) == digits


EXACT = Decimal("0.10000000000000000000010")


class Upload(BaseModel, strict=True, ser_json_bytes="hex", val_json_bytes="hex"):
    data: bytes
    day: date
    fee: Decimal
    password: Annotated[SecretStr, PlainSerializer(SecretStr.get_secret_value, when_used="json")]
    extra: JsonValue


class Fee(BaseModel):
    kind: Literal["fee"] = "fee"
    value: Annotated[Decimal, Field(gt=0)] | None
    parts: list[Annotated[Fee | Remark, Field(discriminator="kind")]] = []


class Remark(BaseModel):
    kind: Literal["remark"] = "remark"
    value: str


class Pair(NamedTuple):
    rate: JsonValue
    amount: Decimal


@pydantic.dataclasses.dataclass(config={"ser_json_bytes": "hex", "val_json_bytes": "hex"})
class Blob:
    data: bytes
    fee: Decimal


@pytest.mark.parametrize(
    "sent",
    [
        Upload(data=b"\xff", day=date(2026, 1, 2), fee=EXACT, password=SecretStr("example"), extra=[0.1]),
        Fee(value=EXACT, parts=[Fee(value=EXACT), Remark(value="1.5")]),
        Line(Price(Amount=EXACT, valid=timedelta(days=1)), date(2026, 1, 2)),
        RootModel[dict[date, tuple[float, set[Decimal]]]]({date(2026, 1, 2): (0.1, {EXACT})}),
        Pair(0.1, EXACT),
        Blob(b"\xff", EXACT),
        [{"amount": EXACT}],
    ],
)
def test_a_payload_arrives_as_it_was_sent(sent):
    def handler(payload: type(sent)): ...

    encoded = _json.dumps(sent).decode()
    assert f'"{EXACT}"' not in encoded
    assert Handler(handler, ("payload",), False).convert(_json.loads(encoded)) == sent


@pytest.mark.parametrize("amount", [EXACT, Decimal("0.1")])
@pytest.mark.parametrize(
    "annotation",
    [
        Annotated[Decimal, pydantic.BeforeValidator(lambda value: value.copy_abs())],
        Annotated[Decimal, pydantic.PlainValidator(lambda value: Decimal(value))],
        Annotated[Decimal, Field(validation_alias=pydantic.AliasPath("total", "amount"))],
        Decimal | str,
    ],
)
def test_validators_aliases_and_unions_get_exact_amounts(annotation, amount):
    def handler(payload: pydantic.create_model("Payment", amount=(annotation, ...))): ...

    payload = {"amount": amount, "total": {"amount": amount}}
    assert Handler(handler, ("payload",), False).convert(payload).amount == amount


def test_a_result_of_another_type_does_not_block_its_undo(caplog):
    def undo(payload, result: date): ...

    assert Handler(undo, ("payload", "result"), False).convert_result("soon") == "soon"
    assert "invalid result" in caplog.text


@pytest.mark.parametrize("value", [float("nan"), float("inf"), Decimal("NaN"), object()])
def test_values_without_json_are_rejected(value):
    with pytest.raises((ValueError, TypeError), match="JSON"):
        _json.dumps([value])


def test_members_keep_their_spelling():
    assert _json.split_call(' { "a" : 1.50 , "b":[ "}" ] } ') == ({"a": "1.50", "b": '[ "}" ]'}, [])
    assert _json.split_call('{"operations": [ {"a": 1.0} , {} ], "b": 2}') == ({"b": "2"}, [{"a": "1.0"}, {}])
    assert _json.split_call('{"operations": [{}], "operations": [ ]}') == ({}, [])


@pytest.mark.parametrize("operations", ["null", "{}", "[1]", "[{},]", "[{}", '[{"a":}]'])
def test_malformed_operations_are_rejected(operations):
    with pytest.raises(ValueError, match=r"JSON|Expecting"):
        _json.split_call(f'{{"operations": {operations}}}')


@pytest.mark.parametrize("text", ["", "[]", "{", '{"a":1,}', '{"a":1}x', "{1:2}", '{"a":NaN}', '{"a":' + "[" * 10**5])
def test_malformed_objects_are_rejected(text):
    with pytest.raises(ValueError, match=r"JSON|Expecting"):
        _json.split_call(text)


def test_ids_are_uuid7():
    assert {UUID(new_id()).version for _ in range(100)} == {7}


@pytest.mark.parametrize(
    "error", [Aborted("i", "R", "m", "s"), Rejected("R", "m", {"hint": "h"}), OutcomeUnknown("i", "m")]
)
def test_errors_can_be_pickled(error):
    assert vars(pickle.loads(pickle.dumps(error))) == vars(error)


def test_a_token_needs_encryption_beyond_loopback():
    with pytest.raises(UsageError, match="without encryption"):
        Client(["http://assent.invalid:7070"], token="secret")


@pytest.mark.parametrize(("argument", "variable"), [("chosen", ""), (None, "chosen")])
def test_a_token_overrides_a_token_file_with_a_warning(argument, variable, tmp_path, monkeypatch, caplog):
    monkeypatch.setenv("ASSENT_TOKEN", variable)
    Settings(None, argument, None)
    assert not caplog.records
    monkeypatch.setenv("ASSENT_TOKEN_FILE", str(tmp_path / "token"))
    assert Settings(None, argument, None).credentials() == {"Authorization": "Bearer chosen"}
    (warning,) = caplog.messages
    assert "ASSENT_TOKEN_FILE" in warning
    assert "chosen" not in warning


def test_settings_come_from_the_environment(tmp_path, monkeypatch):
    token = tmp_path / "token"
    token.write_text("first\n")
    monkeypatch.setenv("ASSENT_TOKEN_FILE", str(token))
    monkeypatch.setenv("ASSENT_URL", "http://127.0.0.1:1/, http://localhost:2")
    settings = Settings(None, None, None)
    assert settings.endpoints == ["http://127.0.0.1:1", "http://localhost:2"]
    token.write_text("the second\n")
    assert settings.credentials() == {"Authorization": "Bearer the second"}
    token.write_text("")  # half written
    assert settings.credentials() == {"Authorization": "Bearer the second"}
