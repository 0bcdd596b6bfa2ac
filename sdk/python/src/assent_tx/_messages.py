"""The check of messages for a broker's agent."""

from collections.abc import Collection, Iterator, Mapping
from typing import Any

_ADVICE = (
    'send "value_base64": base64.b64encode(data).decode(), or a string in "value_text". '
    "If the action does not belong to a broker's agent, decode the bytes into a string"
)


def checked_payload(action: str | None, payload: Any) -> Any:
    """Return the payload, unless a message has bytes as its `value`, which consumers would get as a quoted string."""
    messages = _member(payload, "messages") if action == "publish" else None
    if isinstance(messages, Iterator) and isinstance(payload, Mapping):  # it can be read only once
        messages = list(messages)
        payload = {**payload, "messages": messages}
    for index, message in enumerate(messages if isinstance(messages, Collection) else ()):
        if isinstance(_member(message, "value"), bytes | bytearray | memoryview):
            raise TypeError(f"messages[{index}].value holds bytes, but is published as JSON: {_ADVICE}")
    return payload


def _member(value: object, name: str) -> Any:
    """Return a member of a mapping, a dataclass or a model, or None. A model's members have their names in JSON."""
    if hasattr(value, "model_dump"):
        value = value.model_dump(by_alias=True)
    return value.get(name) if isinstance(value, Mapping) else getattr(value, name, None)
