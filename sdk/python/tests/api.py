"""Usage: api.py RELEASE. Prints each change since a release's sdk/python that could break a program.

Griffe compares names, parameters and defaults. It ignores annotations, `async` and the package's metadata, so those are
compared here.
"""

import ast
import pydoc
import re
import sys
import tomllib
from pathlib import Path

import griffe

PACKAGE = "assent_tx"


def incompatibilities(old_project, new_project):
    old, new = load(old_project), load(new_project)
    found = {describe(breakage) for breakage in griffe.find_breaking_changes(old, new) if is_visible(breakage)}
    found.update(compare_members(old, new))
    found.update(f"{name}: removed" for name in metadata(old_project, old) - metadata(new_project, new))
    return sorted(found)


class InstanceAttributes(griffe.Extension):
    """Adds the attributes that Griffe misses because they are assigned together, as in `self.a, self.b = a, b`."""

    def on_class_members(self, *, node, cls, **_):
        for child in ast.walk(node):
            match child:
                case ast.Attribute(ast.Name("self"), name, ast.Store()) if name not in cls.members:
                    cls.set_member(name, griffe.Attribute(name))


def load(project):
    # unpack_typeddict turns **options into keyword parameters.
    extensions = griffe.load_extensions("unpack_typeddict", InstanceAttributes)
    return griffe.load(PACKAGE, search_paths=[project / "src"], extensions=extensions, allow_inspection=False)


def is_visible(breakage):
    """Programs cannot name a private base class, and its members are compared in the subclasses."""
    if breakage.kind is not griffe.BreakageKind.CLASS_REMOVED_BASE:
        return True
    return not str(breakage.old_value[0]).startswith(("_", "Generic["))  # type parameters imply Generic


def describe(breakage):
    values = breakage.old_value, breakage.new_value
    parameter = next((f"({value.name})" for value in values if isinstance(value, griffe.Parameter)), "")
    return f"{breakage.obj.path}{parameter}: {breakage.kind.value.lower()}"


def metadata(project, package):
    """Return the names of the extras and of the pytest plugins' fixtures."""
    table = tomllib.loads((project / "pyproject.toml").read_text())["project"]
    names = {f"extra {name}" for name in table.get("optional-dependencies", {})}
    for module in table.get("entry-points", {}).get("pytest11", {}).values():
        for name, member in package.modules_collection[module].members.items():
            if not member.is_alias and any("fixture" in str(d.value) for d in getattr(member, "decorators", ())):
                names.add(f"fixture {name}")
    return names


def compare_members(old, new):
    for name, before in old.all_members.items():
        after = new.all_members.get(name)
        if not before.is_public or after is None or after.kind is not before.kind:
            continue
        if not after.is_public:
            yield f"{before.path}: no longer exported"
        elif before.is_module or before.is_class:
            yield from compare_members(before, after)
        elif before.is_function:
            yield from compare_functions(before, after)
        elif before.is_attribute:
            for value in misfits(after.annotation, before.annotation):
                if not ("Literal" in str(before.annotation) and value.startswith("'")):  # a new mode is an addition
                    yield f"{before.path}: may now be {value}"


def compare_functions(old, new):
    if ("async" in old.labels) != ("async" in new.labels):
        yield f"{old.path}: changed between def and async def"
    if str(old.returns) != "None":
        returns = signature_for(old, new).returns
        yield from (f"{old.path}: may now return {value}" for value in misfits(returns, old.returns))
    for parameter in old.parameters:
        if parameter.name in new.parameters:
            for value in misfits(parameter.annotation, new.parameters[parameter.name].annotation):
                yield f"{old.path}({parameter.name}): no longer accepts {value}"


def signature_for(old, new):
    """Type checkers choose the first overload that fits. If that accepts all released calls, it gives their type."""
    if old.overloads or not new.overloads:
        return new
    first = new.overloads[0]
    named = [each for each in first.parameters if each.kind is not griffe.ParameterKind.var_keyword]
    has_options = len(named) < len(first.parameters)
    for before in old.parameters:
        is_option = has_options and before.kind is griffe.ParameterKind.keyword_only
        if before.name not in first.parameters and not is_option:
            return new
    return first if all(accepts_calls(each, old) for each in named) else new


def accepts_calls(parameter, old):
    if parameter.name not in old.parameters:
        return not parameter.required
    before = old.parameters[parameter.name]
    return (before.required or not parameter.required) and not misfits(before.annotation, parameter.annotation)


def misfits(source, target):
    """Return the alternatives of one annotation that are not known to be valid for another."""
    if source is None or target is None:
        return []
    return [str(s) for s in alternatives(source) if not any(fits(s, t) for t in alternatives(target))]


def alternatives(annotation):
    """Expand unions, literals and type aliases."""
    if isinstance(annotation, griffe.ExprBinOp):
        return alternatives(annotation.left) + alternatives(annotation.right)
    if isinstance(annotation, griffe.ExprSubscript) and str(annotation.left) == "Literal":
        return arguments(annotation)
    path = annotation.canonical_path if isinstance(annotation, griffe.ExprName) else ""
    if path.startswith(f"{PACKAGE}.") and "[" not in path:  # a type parameter's path is Owner[T]
        definition = annotation.parent.modules_collection[path]
        if definition.is_type_alias or (definition.is_attribute and str(definition.annotation) == "TypeAlias"):
            return alternatives(definition.value)
    return [annotation]


def arguments(annotation):
    if isinstance(annotation, griffe.ExprSubscript):
        return annotation.slice.elements if isinstance(annotation.slice, griffe.ExprTuple) else [annotation.slice]
    return []


def fits(source, target):
    if str(target) in ("Any", "object"):
        return True
    if isinstance(source, griffe.ExprList) and isinstance(target, griffe.ExprList):  # the parameters of a Callable
        return all_fit(target.elements, source.elements)
    return is_subclass(source, target) and all_fit(arguments(source), arguments(target))


def all_fit(sources, targets):
    return len(sources) == len(targets) and not any(map(misfits, sources, targets, strict=False))


def is_subclass(source, target):
    paths = [getattr(annotation, "canonical_path", str(annotation)) for annotation in (source, target)]
    if any(path.startswith(f"{PACKAGE}.") for path in paths):
        names = [re.findall(r"\w+", path)[-1] for path in paths]  # it may move between private modules
        return names[0] == names[1]
    if paths[0] == paths[1]:
        return True
    classes = [pydoc.locate(path) for path in paths]
    return all(isinstance(c, type) for c in classes) and issubclass(*classes)


if __name__ == "__main__":
    for line in incompatibilities(Path(sys.argv[1]), Path(__file__).parent.parent):
        print(line)
