"""The SDK's modules form no cycle, even with the imports that are in functions or only for type checkers."""

import ast
from collections.abc import Iterator
from graphlib import TopologicalSorter
from pathlib import Path

import assent_tx


def imported_siblings(path: Path) -> Iterator[str]:
    for node in ast.walk(ast.parse(path.read_text("utf-8"))):
        if isinstance(node, ast.ImportFrom) and node.level:
            yield from [node.module] if node.module else (alias.name for alias in node.names)


def test_the_modules_have_no_import_cycle() -> None:
    graph = {path.stem: set(imported_siblings(path)) for path in Path(assent_tx.__file__).parent.glob("*.py")}
    assert "_errors" in graph["_model"]
    TopologicalSorter(graph).prepare()  # raises CycleError, which names the modules
