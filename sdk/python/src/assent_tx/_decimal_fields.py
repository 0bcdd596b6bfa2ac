"""Finds the fractions of a JSON value that a pydantic core schema reads as Decimal.

Searching the schema costs far more than validating a value. So each `Position` remembers the positions below it, and
all lines of an order share one search. Threads may repeat a search, which is harmless.
"""

from collections.abc import Iterator, Mapping
from decimal import Decimal
from typing import Any

type Schema = Mapping[str, Any]
"""A node of a pydantic core schema."""

RAW_VALIDATORS = ("function-before", "function-wrap", "function-plain")
_MAY_HAVE_FRACTIONS = frozenset({Decimal, dict, list})
_MAX_MEMBERS = 256  # remembered at one position, because the keys of a dict come from payloads


class Unquoted:
    """The fractions of a value that JSON mode would pass through a float."""

    def __init__(self) -> None:
        self.fractions: list[Decimal] = []
        self.reaches_validator = False  # whether a validator gets any fraction before it is converted, even if quoted


def root_of(schema: Schema) -> Position:
    return _Positions(schema).of([schema])


class _Positions:
    """Keeps one position for each set of nodes, so that a recursive schema has finitely many."""

    def __init__(self, schema: Schema):
        self._definitions = {each["ref"]: each for each in schema.get("definitions", ())}
        self._known: dict[frozenset[int], Position] = {}  # by identity, which lasts because the schema is kept
        self._schema = schema

    def of(self, nodes: list[Schema]) -> Position:
        key = frozenset(map(id, nodes))
        if key not in self._known:
            visited: set[str] = set()
            alternatives = [each for node in nodes for each in self._alternatives(node, visited)]
            self._known[key] = Position(self, alternatives, is_raw=not visited.isdisjoint(RAW_VALIDATORS))
        return self._known[key]

    def _alternatives(self, node: Any, visited: set[str]) -> Iterator[Schema]:
        """Unwrap references, validators and unions, and add the type of each node on the way to `visited`."""
        node = node[0] if isinstance(node, tuple) else node  # a choice with a label
        visited.add(node.get("type"))
        if "schema_ref" in node:
            yield from self._alternatives(self._definitions[node["schema_ref"]], visited)
        elif inner := node.get("schema") or node.get("json_schema") or node.get("lax_schema"):
            yield from self._alternatives(inner, visited)
        elif choices := node.get("choices") or node.get("steps"):
            for choice in choices.values() if isinstance(choices, dict) else choices:
                yield from self._alternatives(choice, visited)
        else:
            yield node


class Position:
    """The nodes that can apply at one place in a payload."""

    def __init__(self, positions: _Positions, nodes: list[Schema], *, is_raw: bool):
        self._positions, self._nodes, self._is_raw = positions, nodes, is_raw
        types = {node["type"] for node in nodes}
        self._is_decimal = "decimal" in types and not types & {"str", "any"}
        self._tags = [dict(tags_of(node)) for node in nodes]
        self._has_tags = any(self._tags)
        self._last_index = max(map(_last_index, nodes), default=0)
        self._members: dict[str, Position] = {}
        self._elements: dict[int, Position] = {}

    def quote(self, value: Any, unquoted: Unquoted) -> Any:
        """Return a copy of a JSON value in which the fractions that the schema reads as Decimal are strings."""
        if self._is_raw and not unquoted.reaches_validator:
            unquoted.reaches_validator = next(_fractions(value), None) is not None
        if self._is_decimal and isinstance(value, Decimal):
            return str(value)
        if self._nodes and isinstance(value, dict):
            at = (self._matching(value) if self._has_tags else self)._at_member
            return {k: at(k).quote(v, unquoted) if type(v) in _MAY_HAVE_FRACTIONS else v for k, v in value.items()}
        if self._nodes and isinstance(value, list) and not self._last_index:
            quote = self._at_element(0).quote
            return [quote(v, unquoted) if type(v) in _MAY_HAVE_FRACTIONS else v for v in value]
        if self._nodes and isinstance(value, list):
            return [
                self._at_element(i).quote(v, unquoted) if type(v) in _MAY_HAVE_FRACTIONS else v
                for i, v in enumerate(value)
            ]
        unquoted.fractions.extend(_fractions(value))
        return value

    def _matching(self, value: dict[str, Any]) -> Position:
        """Leave out the members of a union that a Literal field rules out."""
        return self._positions.of(
            [
                node
                for node, tags in zip(self._nodes, self._tags, strict=True)
                if all(value[name] in allowed for name, allowed in tags.items() if name in value)
            ]
        )

    def _at_member(self, key: str) -> Position:
        if not (found := self._members.get(key)):
            found = self._positions.of([each for node in self._nodes for each in _member(node, key)])
            if len(self._members) < _MAX_MEMBERS:
                self._members[key] = found
        return found

    def _at_element(self, index: int) -> Position:
        index = min(index, self._last_index)
        if index not in self._elements:
            self._elements[index] = self._positions.of([each for node in self._nodes for each in _element(node, index)])
        return self._elements[index]


def _fractions(value: Any) -> Iterator[Decimal]:
    if isinstance(value, Decimal):
        yield value
    elif isinstance(value, dict | list):
        for item in value.values() if isinstance(value, dict) else value:
            yield from _fractions(item)


def fields_of(node: Schema) -> Iterator[tuple[str, Schema]]:
    fields = node.get("fields", ())
    yield from fields.items() if isinstance(fields, dict) else ((field["name"], field) for field in fields)


def tags_of(node: Schema) -> Iterator[tuple[str, list[Any]]]:
    """Find the Literal fields, each with its values."""
    for name, field in fields_of(node):
        schema = field["schema"]["schema"] if field["schema"]["type"] == "default" else field["schema"]
        if tags := [getattr(tag, "value", tag) for tag in schema.get("expected", ())]:
            yield name, tags


def _member(node: Schema, key: str) -> Iterator[Schema]:
    if "values_schema" in node:
        yield node["values_schema"]
    for name, field in fields_of(node):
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


def _last_index(node: Schema) -> int:
    """Return the index from which `_element` finds the same nodes."""
    items = node.get("items_schema") or node.get("fields") or node.get("arguments_schema")
    if items and isinstance(items, list):
        return len(items) - 1
    return _last_index(node["arguments_schema"]) if items and "arguments_schema" in node else 0
