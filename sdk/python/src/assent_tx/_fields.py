"""Finds the unknown fields of a payload: those that its pydantic type would drop.

A `Shape` describes what a core schema accepts at one place in a payload. The search visits each place once, with all
the values that are there, so the lines of an order cost one set operation and not one call each.

If in doubt, a field is known. So a place is open if the user's code gets its raw value, as a before validator does, and
a union knows the fields of every choice that may have taken the value. The converted payload usually shows which did.

A type with `extra="ignore"` has no unknown fields. It *discards* other members, which the search can also collect.

Pydantic's own `extra="forbid"` cannot do this job. It would override the types that state a policy, reject a null and
a computed field, and change which choice a union takes.

Shapes are built on first use, because schemas can be recursive. Threads may repeat that work, which is harmless.
"""

from collections import defaultdict, deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from itertools import chain, repeat
from typing import Any

from ._decimal_fields import RAW_VALIDATORS, Schema, fields_of, tags_of

UNCONVERTED: Any = object()
"""Stands for the converted value where it is missing, or may no longer correspond to the JSON value."""

type _Values = list[Any]
type _Place = tuple[Shape, str, _Values, _Values | None]
"""A shape, its path, the JSON values there, and what each was converted to, if a union may need that."""

_OBJECTS = ("model-fields", "dataclass-args", "typed-dict")
_ARRAYS = ("list", "tuple", "named-tuple", "set", "frozenset", "deque", "generator")
_NINJA = "ninja.schema"
_ANY: Schema = {"type": "any"}


def shape_of(schema: Schema) -> Shape:
    return _Shapes(schema).of([schema])


class _Choice:
    """One way to read an object or an array. `owner` is the node of the model or dataclass that has the fields."""

    def __init__(self, node: Schema, owner: Schema, *, is_raw: bool, is_altered: bool):
        self.is_altered = is_altered  # the user's code may have replaced or rearranged the converted value
        self._node, self.cls = node, owner.get("cls")
        self.is_raw = is_raw or node["type"] == "any"
        self.takes_array = self.is_raw or node["type"] in _ARRAYS
        self.takes_object = self.is_raw or node["type"] not in _ARRAYS
        self.has_fields = has_fields = node["type"] in _OBJECTS and not is_raw
        config = (owner or node).get("config", {})
        policy = config.get("extra_fields_behavior")
        if policy == "allow" and self.cls and any(base.__module__ == _NINJA for base in self.cls.__mro__):
            policy = "ignore"  # Ninja reads a payload by attribute, so it never sees the other members
        self.is_open = not has_fields or policy in ("ignore", "allow") or node.get("extra_behavior") == "allow"
        self.discards = has_fields and policy == "ignore" and node.get("extra_behavior") != "allow"
        self.hides_fields = node["type"] in _OBJECTS and is_raw and policy is None
        self.others: Schema = _ANY if self.is_raw else node.get("values_schema") or node.get("extras_schema") or _ANY
        self.members: dict[str, tuple[str, Schema]] = {}  # the attribute and the schema, by the name in JSON
        self.computed: set[str] = set()  # a sender with the same type includes them, and they are not lost
        self._tags = dict(tags_of(node)) if has_fields else {}
        if not has_fields:
            return
        for attribute, field in fields_of(node):
            for name, *rest in _paths(attribute, field, config):
                is_partly_read = rest or name in self.members
                self.members[name] = attribute, _ANY if is_partly_read else field["schema"]
        for computed in node.get("computed_fields", ()):
            self.computed |= {computed["property_name"], computed.get("alias", computed["property_name"])}

    def items(self) -> list[Schema]:
        """Return the schemas of an array's elements. The last one also applies to all further elements."""
        if self.is_raw or self._node.get("variadic_item_index"):
            return [_ANY]
        items = self._node.get("items_schema") or [field["schema"] for _, field in fields_of(self._node)] or _ANY
        return items if isinstance(items, list) else [items]

    def may_have_taken(self, value: Any, converted: Any) -> bool:
        if not (self.takes_object if isinstance(value, dict) else self.takes_array):
            return False
        if converted is not UNCONVERTED and not self.is_altered:
            if self.cls:
                return type(converted) is self.cls
            if isinstance(value, dict) and not self.is_raw and not self._fits_mapping(value, converted):
                return False
        return all(value[name] in allowed for name, allowed in self._tags.items() if name in value)

    def _fits_mapping(self, value: dict[str, Any], converted: Any) -> bool:
        if not isinstance(converted, Mapping):
            return False
        taken = {attribute for name, (attribute, _) in self.members.items() if name in value}
        if self._node["type"] != "typed-dict":
            return len(converted) == len(value)
        return taken <= converted.keys() and (self.is_open or converted.keys() <= self._node["fields"].keys())


def _paths(attribute: str, field: Schema, config: Schema) -> list[list[Any]]:
    """Return the places from which a field can take its value. An `AliasPath` has several steps."""
    alias = field.get("validation_alias") if config.get("validate_by_alias", True) else None
    if alias is None:
        return [[attribute]]
    paths = [[alias]] if isinstance(alias, str) else alias if isinstance(alias[0], list) else [alias]
    return [*paths, [attribute]] if config.get("validate_by_name") and [attribute] not in paths else paths


def _is_pydantics(validator: Schema) -> bool:
    """Whether a validator is pydantic's own, such as that of a defaultdict, which reads no members."""
    function = validator["function"]["function"]
    return str(getattr(getattr(function, "func", function), "__module__", "")).startswith("pydantic.")


def _is_plain_ninja(validator: Schema) -> bool:
    """Whether a validator is that of a `ninja.Schema` without resolvers, which could read any member."""
    function = validator["function"]["function"]
    if getattr(function, "__module__", None) != _NINJA:
        return False
    return not any(name.startswith("resolve_") for name in dir(function.__self__))


def _has_raw_init(node: Schema) -> bool:
    """Whether a model's `__init__` may read any member. That of SQLModel only validates them, except in a table."""
    if not node.get("custom_init"):
        return False
    cls = node["cls"]
    return getattr(cls.__init__, "__module__", None) != "sqlmodel.main" or bool(cls.model_config.get("table"))


class _Shapes:
    """Keeps one shape for each set of choices, so that a recursive schema has finitely many."""

    def __init__(self, schema: Schema):
        self._definitions = {each["ref"]: each for each in schema.get("definitions", ())}
        self._choices: dict[int, list[_Choice]] = {}  # by the node's identity, which lasts because the schema is kept
        self._known: dict[frozenset[_Choice], Shape] = {}
        self._schema = schema

    def of(self, nodes: Iterable[Schema]) -> Shape:
        choices = []
        for node in nodes:
            if id(node) not in self._choices:
                self._choices[id(node)] = list(self._unwrap(node, {}, False, False))
            choices += self._choices[id(node)]
        return self.among(frozenset(choices))

    def among(self, choices: frozenset[_Choice]) -> Shape:
        return self._known.get(choices) or self._known.setdefault(choices, Shape(self, choices))

    def _unwrap(self, node: Any, owner: Schema, is_raw: bool, is_altered: bool) -> Iterator[_Choice]:
        """Look through references, validators and unions. A scalar yields nothing."""
        node = node[0] if isinstance(node, tuple) else node  # a choice with a label
        kind = node["type"]
        if kind == "function-wrap" and _is_plain_ninja(node):
            yield from self._unwrap(node["schema"], owner, is_raw, is_altered)
            return
        if kind in ("model", "dataclass") and not node.get("root_model"):
            owner = node
        is_raw |= kind in RAW_VALIDATORS and not _is_pydantics(node)
        is_raw |= _has_raw_init(node) or callable(node.get("discriminator"))
        is_raw |= node.get("on_error", "raise") != "raise"  # the type says that it may discard the value
        is_altered |= kind in ("function-after", "function-wrap", "chain") or bool(node.get("post_init"))
        if kind in _OBJECTS or kind in _ARRAYS or "values_schema" in node:
            yield _Choice(node, owner, is_raw=is_raw, is_altered=is_altered)
            return
        inner = node.get("choices") or node.get("steps", [])[:1]
        if "schema_ref" in node:
            inner = [self._definitions[node["schema_ref"]]]
        elif kind != "json" and (only := node.get("schema") or node.get("json_schema") or node.get("lax_schema")):
            inner = [only]
        for each in inner.values() if isinstance(inner, dict) else inner:
            yield from self._unwrap(each, owner, is_raw, is_altered)
        if not inner and (is_raw or kind in ("any", "dict", "function-plain")):
            yield _Choice(_ANY, {}, is_raw=True, is_altered=is_altered)


class Shape:
    """The choices that can apply at one place in a payload."""

    def __init__(self, shapes: _Shapes, choices: frozenset[_Choice]):
        self._shapes, self._choices = shapes, choices
        self._objects = [choice for choice in choices if choice.takes_object]
        self._arrays = [choice for choice in choices if choice.takes_array]
        self._is_open = any(choice.is_open for choice in self._objects)
        self._keeps_others = any(choice.is_open and not choice.discards for choice in self._objects)
        self._names = {name for choice in self._objects for name in (*choice.members, *choice.computed)}
        self._is_altered = any(choice.is_altered for choice in choices)
        self._can_drop = any(not choice.is_raw for choice in choices)
        # If every choice has a class of its own, the class of a converted value alone shows which has taken it.
        classes = {choice.cls: frozenset([choice]) for choice in choices if choice.cls and not choice.is_altered}
        self._by_class = classes if len(classes) == len(choices) else {}

    @cached_property
    def _top(self) -> list[_Choice]:
        """The ways to read the payload itself, or each of its elements if it is an array."""
        return (self._elements[-1] if self._arrays and not self._objects else self)._objects

    @cached_property
    def has_fields(self) -> bool:
        """Whether the top level is an object with named fields, open or not."""
        return bool(self._top) and all(choice.has_fields for choice in self._top)

    @property
    def hides_fields(self) -> bool:
        """Whether the top level is a model that looks closed, but cannot be checked because it gets the raw value."""
        return any(choice.hides_fields for choice in self._top)

    def reads(self, name: str) -> bool:
        """Whether every choice has a field that takes this member."""
        return bool(self._objects) and all(name in choice.members for choice in self._objects)

    def unknown_fields(self, payload: Any, converted: Any, discarded: set[str] | None = None) -> list[str]:
        """Return the sorted paths of a payload's unknown fields. The payload need not be valid.

        The paths of the members that open types discard are added to `discarded`.
        """
        found: set[str] = set()
        places: list[_Place] = [(self, "", [payload], [converted] if self._reaches_union else None)]
        while places:
            shape, path, values, results = places.pop()
            results = results and _without_roots(results)
            if len(shape._choices) == 1:
                shape._visit(path, values, results, discarded if shape._is_open else found, places)
                continue
            for choices, (alike, converted_alike) in shape._by_choice(values, results).items():
                chosen = self._shapes.among(choices)
                chosen._visit(path, alike, converted_alike, discarded if chosen._is_open else found, places)
        return sorted(found)

    def without_keys(self, location: Sequence[str | int], payload: Any) -> Iterator[str]:
        """Yield the steps of an error's location, with `*` for each key of a map, because keys are data."""
        shape, value = self, payload
        for step in location:
            is_key = False
            if isinstance(value, dict) and step in value:
                is_key = step not in shape._names and any(not each.is_raw and each.is_open for each in shape._objects)
                shape, value = shape._member(str(step)), value[step]
            elif isinstance(value, list) and isinstance(step, int) and step < len(value):
                shape, value = shape._elements[min(step, len(shape._elements) - 1)], value[step]
            yield "*" if is_key else str(step)

    def _member(self, name: str | None) -> Shape:
        return self._shapes.of(each.members[name][1] if name in each.members else each.others for each in self._objects)

    @cached_property
    def _nested(self) -> list[tuple[str, str | None, Shape]]:
        """The members that can hold unknown fields, each with its attribute if all choices agree on that."""
        nested = []
        for name in self._names:
            knowing = [each.members[name] for each in self._objects if name in each.members]
            shape = self._member(name) if self._is_open else self._shapes.of(schema for _, schema in knowing)
            attributes = {attribute for attribute, _ in knowing}
            if shape._can_drop:
                nested.append((name, attributes.pop() if len(attributes) == 1 else None, shape))
        return nested

    @cached_property
    def _others(self) -> Shape:
        return self._member(None)

    @cached_property
    def _elements(self) -> list[Shape]:
        lists = [choice.items() for choice in self._arrays]
        count = max(map(len, lists), default=1)
        return [self._shapes.of(items[min(index, len(items) - 1)] for items in lists) for index in range(count)]

    @cached_property
    def _reaches_union(self) -> bool:
        """Whether the search needs the converted values here."""
        seen, shapes = {self}, [self]
        for shape in shapes:
            if len(shape._choices) > 1:
                return True
            below = {shape._others, *shape._elements, *(member for _, _, member in shape._nested)} - seen
            seen |= below
            shapes += below
        return False

    def _by_choice(self, values: _Values, results: _Values | None) -> dict[frozenset[_Choice], tuple[_Values, _Values]]:
        """Group the values, and their results, by the choices that may have taken them."""
        groups: dict[frozenset[_Choice], tuple[_Values, _Values]] = defaultdict(lambda: ([], []))
        for value, result in zip(values, results or repeat(UNCONVERTED), strict=False):
            if (choices := self._by_class.get(type(result))) is None:
                if not isinstance(value, dict | list):
                    continue
                choices = frozenset([each for each in self._choices if each.may_have_taken(value, result)])
            alike, converted = groups[choices]
            alike.append(value)
            converted.append(result)
        return groups

    def _visit(
        self, path: str, values: _Values, results: _Values | None, found: set[str] | None, places: list[_Place]
    ) -> None:
        """Add the members that the values lose to `found`, and the places within the values to `places`."""
        results = None if self._is_altered else results
        if self._objects:
            self._visit_objects(f"{path}." if path else "", *_only(dict, values, results), found, places)
        if self._arrays:
            self._visit_arrays(f"{path}[]", *_only(list, values, results), places)

    def _visit_objects(
        self, prefix: str, objects: _Values, results: _Values | None, found: set[str] | None, places: list[_Place]
    ) -> None:
        if not objects:
            return
        if found is not None and not self._keeps_others and not all(map(self._names.issuperset, objects)):
            members = chain.from_iterable(each.items() for each in objects)
            found.update(prefix + name for name, value in members if value is not None and name not in self._names)
        for name, attribute, shape in self._nested:
            converted = None
            if results and attribute and shape._reaches_union:
                converted = [_attribute(result, attribute) for result in results]
            places.append((shape, prefix + name, [each.get(name) for each in objects], converted))
        if self._is_open and (shape := self._others)._can_drop:
            others = [value for each in objects for name, value in each.items() if name not in self._names]
            converted = None
            if results and not self._names and shape._reaches_union:
                converted = list(chain.from_iterable(map(_items, objects, results, strict=True)))
            places.append((shape, prefix + "*", others, converted))

    def _visit_arrays(self, path: str, arrays: _Values, results: _Values | None, places: list[_Place]) -> None:
        for index, shape in enumerate(self._elements):
            if arrays and shape._can_drop:
                part = slice(index, None if index == len(self._elements) - 1 else index + 1)
                converted = None
                if results and shape._reaches_union:
                    converted = [item for each in map(_items, arrays, results, strict=True) for item in each[part]]
                places.append((shape, path, [item for each in arrays for item in each[part]], converted))


def _only(kind: type, values: _Values, results: _Values | None) -> tuple[_Values, _Values | None]:
    kept = [value for value in values if type(value) is kind]
    if results and len(kept) < len(values):
        results = [result for value, result in zip(values, results, strict=True) if type(value) is kind]
    return kept, results


def _without_roots(results: _Values) -> _Values:
    """Replace each `RootModel` with its value."""
    while roots := {kind for kind in set(map(type, results)) if getattr(kind, "__pydantic_root_model__", False)}:
        results = [result.root if type(result) in roots else result for result in results]
    return results


def _attribute(result: Any, name: str) -> Any:
    """Return a field's value without running a property, or the warning of a deprecated field."""
    if isinstance(result, dict):
        return result.get(name, UNCONVERTED)
    if hasattr(result, "__dict__"):
        return vars(result).get(name, UNCONVERTED)
    return getattr(result, name, UNCONVERTED)


def _items(value: dict[str, Any] | list[Any], result: Any) -> _Values:
    """Return what each element of an array, or each value of a map, was converted to."""
    if isinstance(result, dict | list | tuple | deque) and len(result) == len(value):
        return list(result.values() if isinstance(result, dict) else result)
    return [UNCONVERTED] * len(value)
