"""Leaves the traces of a Django block's additions, which may come while the connection accepts no statement."""

import threading
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import nullcontext, suppress
from typing import Any

from django.core.exceptions import SynchronousOnlyOperation
from django.db.backends.base.base import BaseDatabaseWrapper

from ._added import Added, Addition
from ._counter import Counter
from ._traces import Execute, Traces, traces_for

_IDLE, _BUSY, _FAILED = 0, 1, 3  # libpq's states of a transaction; it is busy during a COPY
# How PostgreSQL's replies to the statements that take no snapshot begin.
_NO_SNAPSHOT = ("SET", "RESET", "SHOW", "LOCK", "LISTEN", "UNLISTEN", "NOTIFY")
_TRANSACTION_CONTROL = ("BEGIN", "START", "SAVEPOINT", "RELEASE", "ROLLBACK", "COMMIT")


def fetch(cursor: Any, statement: str) -> Sequence[Sequence[Any]]:
    with cursor:
        cursor.execute(statement)
        return cursor.fetchall() if cursor.description else []


def _erases_setting(statement: str) -> bool:
    command, _, comment = statement.strip("; \n").partition("/*")  # tracing libraries append one
    return command.strip("; \n").upper() in ("RESET ALL", "COMMIT") and ";" not in comment


class Tracer:
    """For `untraced_additions`, and the base of the others. It is one of the connection's `execute_wrappers`."""

    def __init__(self, connection: BaseDatabaseWrapper, traces: Traces):
        self._connection = connection
        self.added = Added(connection.vendor, traces)
        self._waiting: deque[Addition] = deque()  # they came after the latest statement, and have left no trace yet

    def __call__(self, execute: Callable[..., Any], *arguments: Any) -> Any:
        return execute(*arguments)

    def add(self, addition: Addition) -> None:
        self.added.add(self._execute, addition)

    def seal(self) -> list[Addition]:
        self._trace()
        return self.added.seal(self._execute)

    def _trace(self) -> None:
        """Leave the traces of the waiting additions."""

    def _execute(self, statement: str) -> Sequence[Sequence[Any]]:
        return fetch(self._connection.cursor(), statement)


def tracer_for(connection: BaseDatabaseWrapper, *, untraced: bool) -> Tracer:
    """Call it before the transaction's first statement."""
    if untraced:
        return Tracer(connection, _Hooks(connection))
    return _OnPostgres(connection) if connection.vendor == "postgresql" else _FollowingStatements(connection)


class _Hooks(Traces):
    """Django discards the commit hooks of an `atomic` block that rolls back."""

    def __init__(self, connection: BaseDatabaseWrapper):
        super().__init__()
        self._connection = connection
        self._numbers: dict[object, int] = {}

    def leave(self, execute: Execute, number: int) -> None:
        def hook() -> None:
            """Only its presence matters."""

        self._numbers[hook] = number
        self._connection.on_commit(hook)

    def find(self, execute: Execute, count: int) -> set[int]:
        left = {id(hook[1]) for hook in self._connection.run_on_commit}
        return {number for hook, number in self._numbers.items() if id(hook) in left}


class _OnPostgres(Tracer):
    """Uses the driver's own cursors, which unlike Django's work on any thread and in an event loop."""

    def __init__(self, connection: BaseDatabaseWrapper):
        self._counter = Counter(outlives_commit=True)
        super().__init__(connection, self._counter)
        self._driver = connection.connection
        self._lock = threading.RLock()
        self._counter.may_query = False
        self._counter.begin(self._execute)

    def __call__(self, execute: Callable[..., Any], *arguments: Any) -> Any:
        if self.added.sealed is not None:
            return execute(*arguments)
        self._trace()
        erases = isinstance(arguments[0], str) and _erases_setting(arguments[0])
        with self._counter.preserved(self._execute) if erases and self._state() != _FAILED else nullcontext():
            result = execute(*arguments)
            has_ended = self._state() == _IDLE
        reply = arguments[-1]["cursor"].statusmessage
        if has_ended:
            self._counter.may_query = False
            self._counter.begin(self._execute)
        elif reply and not reply.startswith(_NO_SNAPSHOT + _TRANSACTION_CONTROL):
            self._counter.may_query = True
        return result

    def add(self, addition: Addition) -> None:
        self.added.check_open()
        with self._lock:
            self._waiting.append(addition)
            if self._state() != _BUSY:
                self._trace()

    def _trace(self) -> None:
        with self._lock:
            while self._waiting:
                # Only a rollback to an earlier savepoint can save a failed transaction, and that undoes the addition.
                self.added.add(None if self._state() == _FAILED else self._execute, self._waiting[0])
                self._waiting.popleft()

    def _state(self) -> int:
        return int(self._driver.info.transaction_status)

    def _execute(self, statement: str) -> Sequence[Sequence[Any]]:
        with self._connection.wrap_database_errors, self._driver.cursor() as cursor:
            cursor.execute(statement)
            return cursor.fetchall() if statement.startswith(("SELECT", "SHOW")) else []  # a pipeline describes none


class _FollowingStatements(Tracer):
    """If the caller cannot use the connection, an addition leaves its trace before the next statement."""

    def __init__(self, connection: BaseDatabaseWrapper):
        super().__init__(connection, traces_for(connection.vendor))
        self._thread = threading.get_ident()
        self._is_tracing = False

    def __call__(self, execute: Callable[..., Any], *arguments: Any) -> Any:
        self._trace()
        result = execute(*arguments)
        self.added.follow(arguments[0] if isinstance(arguments[0], str) else "")
        return result

    def add(self, addition: Addition) -> None:
        self.added.check_open()
        self._waiting.append(addition)
        # PyMySQL would discard the unread rows of a streaming cursor, and has no public way to detect one.
        is_streaming = getattr(getattr(self._connection.connection, "_result", None), "unbuffered_active", False)
        if threading.get_ident() == self._thread and not is_streaming:
            with suppress(SynchronousOnlyOperation):
                self._trace()

    def _trace(self) -> None:
        if self._is_tracing or self._connection.needs_rollback:
            return
        self._is_tracing = True
        try:
            while self._waiting:
                self.added.add(self._execute, self._waiting[0])
                self._waiting.popleft()
        finally:
            self._is_tracing = False
