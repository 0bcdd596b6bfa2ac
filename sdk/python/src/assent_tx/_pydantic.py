"""Pydantic's JSON mode, except that a Decimal travels as a number with all its digits.

Pydantic writes a Decimal as a string, which a declared operation rejects, and reads a number through a float.
"""

from annotationlib import ForwardRef
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from copy import deepcopy
from decimal import Decimal
from typing import Any

from ._decimal_fields import Position, Unquoted
from ._errors import UsageError

_SCALARS = frozenset({str, int, float, bool, type(None)})
_MASK = "**********"
_NOT_VALIDATING = ("metadata", "serialization")


def dump(model: Any) -> Any:
    """Return the JSON value of a model or a pydantic dataclass."""
    if hasattr(model, "model_dump"):
        return _unquote(model.model_dump(mode="json", by_alias=True), model.model_dump(by_alias=True))
    serialize = model.__pydantic_serializer__.to_python
    return _unquote(serialize(model, mode="json", by_alias=True), serialize(model, by_alias=True))


def _text_of(value: Any) -> str:
    """Return a value's text. For a secret, that is what JSON mode writes in its place."""
    return _MASK if (text := str(value)) == f"b'{_MASK}'" else text


def _check_unmasked(written: Any, original: Any) -> None:
    """Fail if a secret was written as its mask. Revealing it instead would put it into the coordinator's log."""
    if not hasattr(original, "get_secret_value") or written not in (_MASK, str(original), ""):
        return
    secret = original.get_secret_value()
    if written != (secret.decode(errors="replace") if isinstance(secret, bytes) else str(secret)):
        raise UsageError(
            f"a {type(original).__name__} would be sent as its mask: exclude the field, or give it a serializer that "
            "calls get_secret_value() if the coordinator may store the secret"
        )


def _unquote(written: Any, original: Any) -> Any:
    if isinstance(original, Decimal) and written == str(original):
        return original
    if isinstance(written, str):
        _check_unmasked(written, original)
    if isinstance(written, dict) and isinstance(original, dict):
        if written.keys() != original.keys():
            for key in original:
                if (mask := _text_of(key)) in written:
                    _check_unmasked(mask, key)
            original = {str(getattr(key, "value", key)): value for key, value in original.items()}
        return {
            name: value if type(source := original.get(name)) in _SCALARS else _unquote(value, source)
            for name, value in written.items()
        }
    if isinstance(written, list) and isinstance(original, set | frozenset):
        by_text = {_text_of(item): item for item in original}
        return [_unquote(item, by_text.get(str(item))) for item in written]
    if isinstance(written, list) and isinstance(original, list | tuple | deque) and len(written) == len(original):
        return list(map(_unquote, written, original, strict=False))
    return written


def complete_adapter(annotation: Any) -> Any:
    """Return a TypeAdapter, or raise NameError. By itself, pydantic would report an undefined name in every call."""
    from pydantic import TypeAdapter

    adapter = TypeAdapter(annotation)
    adapter.rebuild()
    for reference in _references(adapter.core_schema):
        raise NameError(f"name {reference.__forward_arg__!r} is not defined", name=reference.__forward_arg__)
    return adapter


def _references(node: Any) -> Iterator[ForwardRef]:
    """Find the names that pydantic has taken for values, such as an undefined `check` in `AfterValidator(check)`."""
    if isinstance(node, ForwardRef):
        yield node
    elif isinstance(node, list | tuple):
        for item in node:
            yield from _references(item)
    elif isinstance(node, dict):
        is_schema = isinstance(node.get("type"), str)  # otherwise the keys may be the names of fields
        yield from _references([item for key, item in node.items() if not (is_schema and key in _NOT_VALIDATING)])


def load(adapter: Any, root: Position, value: Any, dumps: Callable[[Any], bytes], decimals: bool) -> Any:
    """Validate a JSON value with a TypeAdapter, in Python mode if its fractions must not pass through a float."""
    from pydantic import ValidationError

    unquoted = Unquoted()
    quoted = root.quote(value, unquoted)
    loses_digits = any(Decimal(repr(float(each))) != each for each in unquoted.fractions)
    if decimals or unquoted.reaches_validator or loses_digits:
        with suppress(ValidationError):  # a strict model accepts some values only in JSON mode
            return adapter.validate_python(deepcopy(value))  # validators may change their input
    return adapter.validate_json(dumps(quoted))
