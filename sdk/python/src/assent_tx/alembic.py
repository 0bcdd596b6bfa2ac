"""Keeps Alembic's autogenerate from dropping Assent's tables.

Alembic 1.18 and later load this module as a plugin. With earlier versions, use `include_name`.
"""

from collections.abc import Iterator
from types import ModuleType
from typing import Any

from ._schema import TABLES

__all__ = ["include_name"]


def include_name(name: str | None, type_: str, parent_names: object) -> bool:
    """Exclude Assent's tables, as in `context.configure(include_name=include_name)`."""
    return type_ != "table" or name not in TABLES


class _Plugin(ModuleType):
    """Some versions of Alembic expect an entry point to be a module, and others a collection of modules."""

    def __iter__(self) -> Iterator[ModuleType]:
        yield self

    def setup(self, plugin: Any) -> None:
        from alembic.util import DispatchPriority, PriorityDispatchResult

        def keep_tables(context: object, upgrade: Any) -> PriorityDispatchResult:
            upgrade.ops[:] = [op for op in upgrade.ops if getattr(op, "table_name", None) not in TABLES]
            return PriorityDispatchResult.CONTINUE

        plugin.add_autogenerate_comparator(keep_tables, "autogenerate", priority=DispatchPriority.LAST)


_plugin = _Plugin(__name__)
