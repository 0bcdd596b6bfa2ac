"""JSON that keeps every digit, and access to the raw text of a value."""

import dataclasses
import functools
import json
import operator
import re
import secrets
import sys
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from datetime import date, time
from decimal import Decimal
from enum import Enum
from typing import Any, NoReturn
from uuid import UUID

from . import _pydantic

_PLACEHOLDER = secrets.token_hex(16)


def _simplify(value: Any) -> Any:
    if isinstance(value, Enum):
        return value.value
    if isinstance(value, UUID):
        return str(value)
    if isinstance(value, date | time):
        return value.isoformat()
    if isinstance(value, Mapping):
        return dict(value)
    if hasattr(value, "__pydantic_serializer__"):
        return _pydantic.dump(value)
    if dataclasses.is_dataclass(value):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    if hasattr(value, "model_dump"):
        return value.model_dump(by_alias=True)
    if core := sys.modules.get("pydantic_core"):  # for values that were taken from a model
        if isinstance(value, set | frozenset | deque | Iterator):
            dumps(value := list(value))  # pydantic would mask the secrets among the items without an error
        try:
            return core.to_jsonable_python(value)
        except core.PydanticSerializationError:
            pass
    raise TypeError(f"a value of type {type(value).__name__} cannot be sent as JSON")


def _reject_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not a JSON number")


_decode = json.JSONDecoder(parse_float=Decimal, parse_constant=_reject_constant).decode
_skip = json.JSONDecoder(parse_float=len, parse_int=len, parse_constant=_reject_constant).raw_decode
_TOKEN = re.compile(r"[ \t\n\r]*(.?)", re.DOTALL)


def _write(value: Any, placeholder: str) -> str:
    """The standard encoder cannot write a Decimal as a number, so it writes a placeholder, which is then replaced."""
    numbers: list[str] = []

    def simplify(value: Any) -> Any:
        if not isinstance(value, Decimal):
            return _simplify(value)
        numbers.append(str(value) if value.is_finite() else _reject_constant(str(value)))
        return placeholder

    text = json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":"), default=simplify)
    if not numbers:
        return text
    first, *rest = text.split(f'"{placeholder}"')
    if len(rest) != len(numbers):  # the value's own text has the placeholder too
        return _write(value, secrets.token_hex(16))
    return first + "".join(map(operator.add, numbers, rest, strict=True))


def dumps(value: Any) -> bytes:
    """Encode a value. A lone surrogate becomes a JSON escape."""
    return _write(value, _PLACEHOLDER).encode(errors="backslashreplace")


def loads(text: str | bytes) -> Any:
    """Decode a value, with fractions as Decimal. Raises ValueError if it is not JSON."""
    try:
        return _decode(text if isinstance(text, str) else text.decode())
    except (RecursionError, ArithmeticError) as error:
        raise ValueError("the JSON is nested too deeply, or has a number out of range") from error


def split_call(text: str) -> tuple[dict[str, str], list[dict[str, str]]]:
    """Return the members of a call and those of each of its operations, with their values as they are spelled."""
    call: dict[str, str] = {}
    operations: list[dict[str, str]] = []

    def spelled(into: dict[str, str], name: str, at: int) -> int:
        end = _skip(text, at)[1]
        into[name] = text[at:end]
        return end

    def operation(at: int) -> int:
        operations.append({})
        return _walk_object(text, at, functools.partial(spelled, operations[-1]))

    def member(name: str, at: int) -> int:
        if name != "operations":
            return spelled(call, name, at)
        operations.clear()  # the last of several members with one name counts
        return _walk(text, at, "[]", operation)

    if _token(text, _walk_object(text, 0, member))[0]:
        raise ValueError("text follows the JSON object")
    return call, operations


def _walk_object(text: str, at: int, read: Callable[[str, int], int]) -> int:
    def member(at: int) -> int:
        name, at = _skip(text, at)
        colon, at = _token(text, at)
        if colon != ":" or not isinstance(name, str):
            raise ValueError("not a JSON object")
        return read(name, _token(text, at + 1)[1])

    return _walk(text, at, "{}", member)


def _token(text: str, at: int) -> tuple[str, int]:
    match = _TOKEN.match(text, at)
    assert match
    return match[1], match.start(1)


def _walk(text: str, at: int, brackets: str, read: Callable[[int], int]) -> int:
    """Call `read` at each item of an object or array. Both functions return where the text that they have read ends."""
    token, at = _token(text, at)
    if token == brackets[0]:
        token, at = _token(text, at + 1)
        try:
            if token != brackets[1]:
                token, at = _token(text, read(at))
                while token == ",":
                    token, at = _token(text, read(_token(text, at + 1)[1]))
        except RecursionError as error:
            raise ValueError("the JSON is nested too deeply") from error
        if token == brackets[1]:
            return at + 1
    raise ValueError("not a JSON object" if brackets == "{}" else "not a JSON array")
