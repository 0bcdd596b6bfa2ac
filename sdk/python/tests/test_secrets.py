"""A secret is never sent as its mask."""

from collections import deque
from dataclasses import dataclass
from typing import Annotated, Any

import pytest
from pydantic import Field, PlainSerializer, Secret, SecretBytes, SecretStr, create_model

from assent_tx import Client, Operation, UsageError, _json


class LastDigits(Secret[str]):
    def _display(self) -> str:
        return "****" + self.get_secret_value()[-2:]


@dataclass
class Card:
    number: SecretStr


def model(annotation: Any, value: Any) -> Any:
    return create_model("Payment", card=(annotation, ...))(card=value)


@pytest.mark.parametrize(
    "value",
    [
        SecretStr("4242"),
        {"card": SecretBytes(b"4242")},
        Card(SecretStr("4242")),
        {SecretStr("4242")},
        deque([model(SecretStr, "4242")]),
        model(SecretStr, "4242"),
        model(SecretBytes, b"4242"),
        model(Secret[int], 4242),
        model(Secret[int], 0),
        model(LastDigits, "4242"),
        model(Any, SecretStr("4242")),
        model(Card, {"number": "4242"}),
        model(list[SecretStr | None], [None, "4242"]),
        model(set[SecretBytes], {b"4242"}),
        model(dict[int, SecretStr], {1: "4242"}),
        model(dict[SecretStr, int], {"4242": 1}),
    ],
)
def test_a_masked_secret_is_rejected(value: Any) -> None:
    with pytest.raises(UsageError, match="would be sent as its mask") as error:
        _json.dumps(value)
    assert "42" not in str(error.value)


@pytest.mark.parametrize(
    ("value", "sent"),
    [
        (model(Annotated[SecretStr, PlainSerializer(SecretStr.get_secret_value, when_used="json")], "42"), "42"),
        (model(Annotated[SecretStr, Field(exclude=True)], "42"), None),
        (model(SecretStr, ""), ""),
        (model(SecretBytes, b""), ""),
        (model(str, "**********"), "**********"),
    ],
)
def test_a_value_that_arrives_intact_is_sent(value: Any, sent: str | None) -> None:
    assert _json.loads(_json.dumps(value)).get("card") == sent


def test_a_submission_fails_before_it_is_sent(endpoints: list[str]) -> None:
    with Client(endpoints) as client, pytest.raises(UsageError, match="mask"):
        client.submit([Operation("shop-db", model(SecretStr, "4242"))])
