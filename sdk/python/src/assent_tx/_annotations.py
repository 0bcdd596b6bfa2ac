"""Reads annotations, whose names may be defined later or only for type checkers, and which may use `type` aliases."""

import inspect
import typing
from annotationlib import Format, ForwardRef
from collections.abc import Callable, Mapping
from typing import Annotated, Any, Literal, TypeAliasType, TypeVar


def signature_of(function: Callable[..., Any]) -> inspect.Signature:
    """Return a function's signature, even if its annotations use names that exist only for type checkers."""
    return inspect.signature(function, annotation_format=Format.FORWARDREF)


def evaluated(annotation: Any, namespace: dict[str, Any] | None, enclosing: tuple[str, ...] = ()) -> Any:
    """Replace the references in a type, such as `Line` in `list[Line]`. Raises NameError if one is not defined."""
    reference = ForwardRef(annotation) if isinstance(annotation, str) else annotation
    if not isinstance(reference, ForwardRef):
        return _map_arguments(annotation, lambda argument: evaluated(argument, namespace, enclosing))
    if (text := reference.__forward_arg__) in enclosing:
        raise NameError(f"{text} refers to itself, which only an alias from a type statement may do", name=text)
    return evaluated(reference.evaluate(globals=namespace), namespace, (*enclosing, text))


def unaliased(annotation: Any, enclosing: tuple[TypeAliasType, ...] = ()) -> Any:
    """Replace the aliases in a type with their targets. A recursive alias remains where it refers to itself."""
    annotation = _map_arguments(annotation, lambda argument: unaliased(argument, enclosing))
    alias = typing.get_origin(annotation) or annotation
    if not isinstance(alias, TypeAliasType) or alias in enclosing:
        return annotation
    parameters: tuple[Any, ...] = alias.__type_params__
    bound = {each: each.__default__ if each.has_default() else Any for each in parameters}
    bound.update(zip(parameters, typing.get_args(annotation), strict=False))
    return unaliased(_substituted(alias.__value__, bound), (*enclosing, alias))


def without_metadata(annotation: Any) -> Any:
    return typing.get_args(annotation)[0] if typing.get_origin(annotation) is Annotated else annotation


def _substituted(annotation: Any, bound: Mapping[Any, Any]) -> Any:
    if isinstance(annotation, TypeVar):
        return bound.get(annotation, annotation)
    # A generic model such as Page[T] is a class, whose arguments typing does not see.
    if parameters := getattr(annotation, "__pydantic_generic_metadata__", {}).get("parameters"):
        return annotation[*(bound.get(each, each) for each in parameters)]
    return _map_arguments(annotation, lambda argument: _substituted(argument, bound))


def _map_arguments(annotation: Any, convert: Callable[[Any], Any]) -> Any:
    """Convert the types within a type. The strings in `Literal` and in the metadata of `Annotated` are not types."""
    origin: Any = typing.get_origin(annotation)
    if origin is None or origin is Literal:
        return annotation
    arguments = typing.get_args(annotation)
    converted = tuple(each if origin is Annotated and isinstance(each, str) else convert(each) for each in arguments)
    if all(new is old for new, old in zip(converted, arguments, strict=True)):
        return annotation
    return origin[converted if len(converted) > 1 else converted[0]]
