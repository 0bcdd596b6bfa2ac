import pickle
from dataclasses import dataclass
from datetime import date, timedelta
from decimal import Decimal
from uuid import UUID

import pytest
from pydantic import BaseModel, Field

from assent_tx import Aborted, Client, OutcomeUnknown, Rejected, UsageError, _json, new_id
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


@pytest.mark.parametrize("value", [float("nan"), float("inf"), Decimal("NaN"), object()])
def test_values_without_json_are_rejected(value):
    with pytest.raises((ValueError, TypeError), match="JSON"):
        _json.dumps([value])


def test_members_keep_their_spelling():
    assert _json.members(' { "a" : 1.50 , "b":[ "}" ] } ') == {"a": "1.50", "b": '[ "}" ]'}
    assert _json.elements("[ ]") == []


@pytest.mark.parametrize("text", ["", "[]", "{", '{"a":1,}', '{"a":1}x', "{1:2}", '{"a":NaN}', '{"a":' + "[" * 10**5])
def test_malformed_objects_are_rejected(text):
    with pytest.raises(ValueError, match=r"JSON|Expecting"):
        _json.members(text)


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
