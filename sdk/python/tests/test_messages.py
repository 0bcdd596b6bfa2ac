"""Bytes in a message's value are rejected before they can become JSON."""

import socket
from collections import deque
from dataclasses import dataclass
from typing import Any

import pytest
from pydantic import BaseModel, Field

from assent_tx import Client, Operation
from assent_tx._added import snapshot
from assent_tx._model import wire_operation

REJECTION = r"messages\[1\]\.value holds bytes.*value_base64"


class Model(BaseModel):
    value: bytes


class Aliased(BaseModel):
    body: bytes = Field(serialization_alias="value")


@dataclass
class Record:
    value: bytes


def publish(message: Any, action: str | None = "publish") -> Operation:
    return Operation("events", {"messages": [{"value": 1}, message]}, action=action)


@pytest.mark.parametrize(
    "message",
    [{"value": b"a"}, {"value": bytearray(b"a")}, {"value": memoryview(b"a")}, Model(value=b"a"), Record(b"a")],
)
def test_bytes_are_rejected_when_sent_or_copied(message: Any) -> None:
    with pytest.raises(TypeError, match=REJECTION):
        wire_operation(publish(message))
    with pytest.raises(TypeError, match=REJECTION):
        snapshot([publish(message)])


@pytest.mark.parametrize("kind", [iter, deque])
def test_messages_need_not_be_a_list(kind: Any) -> None:
    with pytest.raises(TypeError, match=REJECTION):
        snapshot([Operation("events", {"messages": kind([{}, Aliased(body=b"a")])}, action="publish")])
    (copy,) = snapshot([Operation("events", {"messages": kind([{"value": 1}])}, action="publish")])
    assert copy.payload == {"messages": [{"value": 1}]}


def test_submit_rejects_bytes() -> None:
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        with Client(f"http://127.0.0.1:{unused.getsockname()[1]}") as client, pytest.raises(TypeError, match=REJECTION):
            client.submit([publish({"value": b"a"})])


@pytest.mark.parametrize(
    "operation",
    [
        publish({"value": b"a"}, action="notify"),
        publish({"value": b"a"}, action=None),
        publish({"value": {"nested": b"a"}}),
        publish({"value_base64": b"YQ=="}),
        publish(None),
        Operation("events", {"messages": 3, "value": b"a"}, action="publish"),
        Operation("events", None, action="publish"),
    ],
)
def test_other_payloads_are_left_alone(operation: Operation) -> None:
    assert wire_operation(operation)["payload"] is operation.payload
