"""Lets PostgreSQL count the additions that have survived. docs/internals/savepoints.md explains the method."""

import secrets
from collections.abc import Iterator
from contextlib import contextmanager

from ._errors import UsageError
from ._traces import Execute, Traces

_MAX_LOCKS = 128  # all sessions share the server's lock table, so later additions open a cursor instead
_SETTING = "assent.added"
_VALUE = f"nullif(current_setting('{_SETTING}', true), '')::bigint"
_BEGAN = "extract(epoch FROM now())::text"  # identifies the transaction, without assigning it an id


class Counter(Traces):
    """The setting holds `_zero` plus the count. Each value is also locked, because RESET ALL erases the setting."""

    def __init__(self, *, outlives_commit: bool = False):
        super().__init__()
        self.may_query = True
        """If not, additions take no lock: a query takes the snapshot, which SET TRANSACTION and LOCK must precede."""
        self._key = 1 + secrets.randbelow(2**31 - 1)  # a test's transaction contains several local commits
        self._zero = self._key << 32
        self._is_local = not outlives_commit
        self._kept: list[tuple[int, str | None]] = []  # each addition, and the transaction in which it took its lock
        self._in_doubt = False

    def begin(self, execute: Execute) -> None:
        """Set the count to 0, unless something was added. An addition without a lock needs that if it is undone."""
        if not self._kept:
            self._set(execute, self._zero, is_local=True)

    def follow(self, statement: str, count: int) -> None:
        pass

    def leave(self, execute: Execute, number: int) -> None:
        began = None
        if self.may_query:
            began = self._count_with_lock(execute)
            if len(self._kept) >= _MAX_LOCKS:
                execute(f"DECLARE assent_{self._key}_{len(self._kept) + 1} CURSOR FOR SELECT")
        else:
            self._count_without_query(execute)
        self._kept.append((number, began))

    @contextmanager
    def preserved(self, execute: Execute) -> Iterator[None]:
        """Carry the setting across a statement that erases it, because the locks alone may leave a doubt."""
        ((value,),) = execute(f"SHOW {_SETTING}")
        yield
        if value:
            self._set(execute, int(value), is_local=self._is_local or not self._kept)

    def find(self, execute: Execute, count: int) -> set[int]:
        reset = "" if self._is_local else f", set_config('{_SETTING}', '', false)"
        ((value, *_),) = execute(f"SELECT value{reset} FROM (SELECT {_VALUE} AS value OFFSET 0) AS counter")
        if not self._drop_undone(value):
            self._read_locks(execute)
        if self._in_doubt:
            hint = "" if self._is_local else ", or pass untraced_additions=True to the client to submit it regardless"
            raise UsageError(
                "cannot tell whether the work around an added operation has survived: "
                f"remove the ROLLBACK, COMMIT or RESET ALL that follows it{hint}"
            )
        return {number for number, _ in self._kept}

    def _count_with_lock(self, execute: Execute) -> str:
        if self._kept:
            value, began = self._write(execute, f"{_VALUE} + 1")
            if value and self._drop_undone(value - 1):
                return began
            self._read_locks(execute)
        return self._write(execute, str(self._zero + len(self._kept) + 1))[1]

    def _count_without_query(self, execute: Execute) -> None:
        if self._kept:
            ((value,),) = execute(f"SHOW {_SETTING}")
            if not self._drop_undone(int(value or 0)):
                self._read_locks(execute)
        self._set(execute, self._zero + len(self._kept) + 1, is_local=self._is_local)

    def _set(self, execute: Execute, value: int, *, is_local: bool) -> None:
        execute(f"SET {'LOCAL' if is_local else 'SESSION'} {_SETTING} = {value}")

    def _write(self, execute: Execute, expression: str) -> tuple[int | None, str]:
        ((value, began),) = execute(
            f"SELECT value, {_BEGAN} FROM (SELECT {expression} AS value OFFSET 0) AS counter,"
            f" set_config('{_SETTING}', value::text, {self._is_local}),"
            f" pg_try_advisory_xact_lock_shared(least(value, (value >> 32 << 32) + {_MAX_LOCKS}))"
        )
        return value, began

    def _drop_undone(self, value: int | None) -> bool:
        """Return false if the value is not this counter's."""
        if value is None or not 0 <= value - self._zero <= len(self._kept):
            return False
        del self._kept[value - self._zero :]
        return True

    def _read_locks(self, execute: Execute) -> None:
        ((count, began),) = execute(
            f"SELECT coalesce(max(n), 0), {_BEGAN} FROM (SELECT objid::bigint AS n FROM pg_locks"
            f" WHERE locktype = 'advisory' AND pid = pg_backend_pid() AND objsubid = 1 AND classid = {self._key}"
            " UNION ALL SELECT split_part(name, '_', 3)::bigint FROM pg_cursors"
            f" WHERE starts_with(name, 'assent_{self._key}_')) AS held"
        )
        if count < len(self._kept):
            # A missing lock proves a rollback only if this transaction had taken it. CLOSE ALL removes all cursors.
            self._in_doubt |= self._kept[count][1] != began or count == _MAX_LOCKS
            del self._kept[count:]
