"""Reports the statements that may change the session of a pooled connection, whichever cursor sends them.

Django's wrappers miss the driver's own cursors, so psycopg's `cursor_factory` reads the statements. A cursor that the
application constructs, such as `ClientCursor(driver)`, bypasses that too. Its statements count as changes.
"""

import functools
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from ._django_session import changes_session


class _Watch:
    """Stays on a driver's connection for good. Code may return that to its pool while it is being watched."""

    def __init__(self, driver: Any):
        self.on_change: Callable[[], None] | None = None
        self._driver, self._start = driver, driver._start_query
        self._is_read = False  # the statement that starts next
        driver.assent_watch, driver._start_query = self, self._start_statement

    def read(self, statement: object) -> None:
        self._is_read = True
        if (on_change := self.on_change) and changes_session(statement, self._driver):
            on_change()

    def _start_statement(self) -> Any:
        if (on_change := self.on_change) and not self._is_read:
            on_change()
        self._is_read = False
        return self._start()


class _ReadingCursor:
    __slots__ = ()

    def _read(self: Any, statement: object) -> Any:
        self.connection.assent_watch.read(statement)
        return super()

    def execute(self, query: object, *args: Any, **kwargs: Any) -> Any:
        return self._read(query).execute(query, *args, **kwargs)

    def executemany(self, query: object, *args: Any, **kwargs: Any) -> Any:
        return self._read(query).executemany(query, *args, **kwargs)

    def stream(self, query: object, *args: Any, **kwargs: Any) -> Any:
        return self._read(query).stream(query, *args, **kwargs)

    def copy(self, statement: object, *args: Any, **kwargs: Any) -> Any:
        return self._read(statement).copy(statement, *args, **kwargs)


@functools.cache
def _reading(factory: type) -> type:
    return factory if issubclass(factory, _ReadingCursor) else type(factory.__name__, (_ReadingCursor, factory), {})


@contextmanager
def watching(connection: Any, on_change: Callable[[], None]) -> Iterator[None]:
    """Call `on_change` if the enclosed code may have changed the session of Django's connection."""
    driver = connection.connection
    watch: _Watch = getattr(driver, "assent_watch", None) or _Watch(driver)

    def read_named(execute: Callable[..., Any], statement: object, params: object, many: bool, context: Any) -> Any:
        if not isinstance(context["cursor"].cursor, _ReadingCursor):  # as in QuerySet.iterator()
            watch.read(statement)
        return execute(statement, params, many, context)

    driver.cursor_factory = _reading(driver.cursor_factory)
    watch.on_change = on_change
    # Django's execute_wrapper() would remove the last wrapper, which may be one that the application has added.
    connection.execute_wrappers.append(read_named)
    try:
        yield
    finally:
        connection.execute_wrappers.remove(read_named)
        if watch.on_change is on_change:
            watch.on_change = None
        if connection.connection is not driver:
            on_change()
