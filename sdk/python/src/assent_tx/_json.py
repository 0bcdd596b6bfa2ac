"""JSON that keeps every digit, and access to the raw text of a value."""

import dataclasses
import json
import re
import sys
from collections.abc import Callable, Mapping
from datetime import date, time
from decimal import Decimal
from enum import Enum
from typing import Any, NoReturn
from uuid import UUID

from . import _pydantic


class _HasDecimal(Exception):
    """The standard encoder cannot write a Decimal as a number."""


def _simplify(value: Any) -> Any:
    if isinstance(value, Decimal):
        raise _HasDecimal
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
        try:
            return core.to_jsonable_python(value)
        except core.PydanticSerializationError:
            pass
    raise TypeError(f"a value of type {type(value).__name__} cannot be sent as JSON")


def _reject_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not a JSON number")


_encode = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":"), default=_simplify).encode
_decode = json.JSONDecoder(parse_float=Decimal, parse_constant=_reject_constant).decode
_skip = json.JSONDecoder(parse_float=len, parse_int=len, parse_constant=_reject_constant).raw_decode
_TOKEN = re.compile(r"[ \t\n\r]*(.?)", re.DOTALL)


def _write(value: Any) -> str:
    if isinstance(value, Decimal):
        return str(value) if value.is_finite() else _reject_constant(str(value))
    try:
        return _encode(value)
    except _HasDecimal:
        if isinstance(value, dict):  # the encoder converts each key: {"key":0} without its ends
            return "{" + ",".join(_encode({k: 0})[1:-2] + _write(v) for k, v in value.items()) + "}"
        if isinstance(value, list | tuple):
            return "[" + ",".join(map(_write, value)) + "]"
        return _write(_simplify(value))


def dumps(value: Any) -> bytes:
    """Encode a value. A lone surrogate becomes a JSON escape."""
    return _write(value).encode(errors="backslashreplace")


def loads(text: str | bytes) -> Any:
    """Decode a value, with fractions as Decimal. Raises ValueError if it is not JSON."""
    try:
        return _decode(text if isinstance(text, str) else text.decode())
    except (RecursionError, ArithmeticError) as error:
        raise ValueError("the JSON is nested too deeply, or has a number out of range") from error


def members(text: str) -> dict[str, str]:
    """Return the members of an object, each with its value as it is spelled."""
    found: dict[str, str] = {}

    def read(at: int) -> int:
        name, at = _skip(text, at)
        colon, at = _token(text, at)
        if colon != ":" or not isinstance(name, str):
            raise ValueError("not a JSON object")
        start = _token(text, at + 1)[1]
        end = _skip(text, start)[1]
        found[name] = text[start:end]
        return end

    _walk(text, "{}", read)
    return found


def elements(text: str) -> list[str]:
    """Return the elements of an array as they are spelled."""
    found: list[str] = []

    def read(at: int) -> int:
        end = _skip(text, at)[1]
        found.append(text[at:end])
        return end

    _walk(text, "[]", read)
    return found


def _token(text: str, at: int) -> tuple[str, int]:
    match = _TOKEN.match(text, at)
    assert match
    return match[1], match.start(1)


def _walk(text: str, brackets: str, read: Callable[[int], int]) -> None:
    token, at = _token(text, 0)
    if token == brackets[0]:
        token, at = _token(text, at + 1)
        try:
            if token != brackets[1]:
                token, at = _token(text, read(at))
                while token == ",":
                    token, at = _token(text, read(_token(text, at + 1)[1]))
        except RecursionError as error:
            raise ValueError("the JSON is nested too deeply") from error
        if token == brackets[1] and not _token(text, at + 1)[0]:
            return
    raise ValueError("not a JSON object" if brackets == "{}" else "not a JSON array")
