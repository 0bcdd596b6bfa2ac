"""Pydantic's JSON mode, except that a Decimal travels as a number with all its digits.

Pydantic writes a Decimal as a string, which a declared operation rejects, and reads a number through a float.
"""

from annotationlib import ForwardRef
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from copy import deepcopy
from decimal import Decimal
from typing import Any

type Schema = Mapping[str, Any]
"""A node of a pydantic core schema."""

_RAW_VALIDATORS = ("function-before", "function-wrap", "function-plain")
_NOT_VALIDATING = ("metadata", "serialization")


def dump(model: Any) -> Any:
    """Return the JSON value of a model or a pydantic dataclass."""
    if hasattr(model, "model_dump"):
        return _unquote(model.model_dump(mode="json", by_alias=True), model.model_dump(by_alias=True))
    serialize = model.__pydantic_serializer__.to_python
    return _unquote(serialize(model, mode="json", by_alias=True), serialize(model, by_alias=True))


def _unquote(written: Any, original: Any) -> Any:
    if isinstance(original, Decimal) and written == str(original):
        return original
    if isinstance(written, dict) and isinstance(original, dict):
        by_name = {str(getattr(key, "value", key)): value for key, value in original.items()}
        return {name: _unquote(value, by_name.get(name)) for name, value in written.items()}
    if isinstance(written, list) and isinstance(original, set | frozenset):
        by_text = {str(item): item for item in original}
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


def load(adapter: Any, value: Any, dumps: Callable[[Any], bytes], decimals: bool) -> Any:
    """Validate a JSON value with a TypeAdapter, in Python mode if its fractions must not pass through a float."""
    from pydantic import ValidationError

    quoted, reaches_validator = _quote_decimals(value, adapter.core_schema)
    loses_digits = any(Decimal(repr(float(each))) != each for each in _fractions(quoted))
    if decimals or reaches_validator or loses_digits:
        with suppress(ValidationError):  # a strict model accepts some values only in JSON mode
            return adapter.validate_python(deepcopy(value))  # validators may change their input
    return adapter.validate_json(dumps(quoted))


def _fractions(value: Any) -> Iterator[Decimal]:
    if isinstance(value, Decimal):
        yield value
    elif isinstance(value, dict | list):
        for item in value.values() if isinstance(value, dict) else value:
            yield from _fractions(item)


def _quote_decimals(value: Any, schema: Schema) -> tuple[Any, bool]:
    """Return a JSON value in which the fractions that the schema reads as Decimal are strings.

    Also return whether any fraction goes to a validator before it is converted.
    """
    raw: list[Decimal] = []
    definitions = {each["ref"]: each for each in schema.get("definitions", ())}

    def alternatives(node: Any, value: Any) -> Iterator[Schema]:
        node = node[0] if isinstance(node, tuple) else node  # a choice with a label
        if node.get("type") in _RAW_VALIDATORS:
            raw.extend(_fractions(value))
        if "schema_ref" in node:
            yield from alternatives(definitions[node["schema_ref"]], value)
        elif inner := node.get("schema") or node.get("json_schema") or node.get("lax_schema"):
            yield from alternatives(inner, value)
        elif choices := node.get("choices") or node.get("steps"):
            for choice in choices.values() if isinstance(choices, dict) else choices:
                yield from alternatives(choice, value)
        elif not isinstance(value, dict) or not _has_other_tag(node, value):
            yield node

    def quote(value: Any, nodes: list[Schema]) -> Any:
        if not nodes or not isinstance(value, Decimal | dict | list):
            return value
        nodes = [each for node in nodes for each in alternatives(node, value)]
        if isinstance(value, Decimal):
            types = {node["type"] for node in nodes}
            return str(value) if "decimal" in types and not types & {"str", "any"} else value
        if isinstance(value, dict):
            return {k: quote(v, [s for node in nodes for s in _member(node, k)]) for k, v in value.items()}
        return [quote(v, [s for node in nodes for s in _element(node, i)]) for i, v in enumerate(value)]

    return quote(value, [schema]), bool(raw)


def _fields(node: Schema) -> Iterator[tuple[str, Schema]]:
    fields = node.get("fields", ())
    yield from fields.items() if isinstance(fields, dict) else ((field["name"], field) for field in fields)


def _has_other_tag(node: Schema, value: dict[str, Any]) -> bool:
    """Whether a Literal field rules out this member of a union."""
    for name, field in _fields(node):
        schema = field["schema"]["schema"] if field["schema"]["type"] == "default" else field["schema"]
        tags = [getattr(tag, "value", tag) for tag in schema.get("expected", ())]
        if tags and name in value and value[name] not in tags:
            return True
    return False


def _member(node: Schema, key: str) -> Iterator[Schema]:
    if "values_schema" in node:
        yield node["values_schema"]
    for name, field in _fields(node):
        alias = field.get("validation_alias")
        if key in (name, alias) or (isinstance(alias, list) and [key] in (alias, *alias)):
            yield field


def _element(node: Schema, index: int) -> Iterator[Schema]:
    items = node.get("items_schema") or node.get("fields") or node.get("arguments_schema")
    if items and isinstance(items, list):  # a tuple, whose last item may repeat
        yield items[min(index, len(items) - 1)]
    elif items and "items_schema" in node:
        yield items
    elif "arguments_schema" in node:  # a named tuple
        yield from _element(node["arguments_schema"], index)
