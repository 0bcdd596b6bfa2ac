"""Each addition leaves a trace in its transaction, so that the database can say whether a rollback has undone it.

* On PostgreSQL, the trace is a transaction-local setting, which a rollback restores. RESET ALL erases it too, so a
  second witness must tell the two apart.
* MySQL has no such state that an ordinary account may write. So the savepoint statements are followed as they run, and
  the server's counters prove that none was missed. If one was, a savepoint of the addition's own is looked for.
"""

import re
import secrets
from collections.abc import Callable, Sequence
from typing import Any, TypeAlias

from ._errors import UsageError

Execute: TypeAlias = Callable[[str], Sequence[Sequence[Any]]]
"""Runs a statement in the local transaction, and returns its rows."""

_SETTING = "assent.added"
_READ = f"current_setting('{_SETTING}', true)"
_BEGAN = "extract(epoch FROM now())::text"  # identifies the transaction, without assigning it an id
_COUNTERS = (
    "SHOW SESSION STATUS WHERE Variable_name IN ('Com_savepoint', 'Com_rollback_to_savepoint', 'Com_release_savepoint')"
)
_NO_SUCH_SAVEPOINT = 1305
_SAVEPOINT = re.compile(
    r"""\s* (?: SAVEPOINT | (?P<rollback> ROLLBACK \s+ (?:WORK\s+)? TO (?:\s+SAVEPOINT)? ) )
        \s+ [`"]? (?P<name>\w+) [`"]? \s* (?: /\* [^*]* \*/ )? [\s;]*""",
    re.ASCII | re.IGNORECASE | re.VERBOSE,
)
_CLEANUP = re.compile(r"\b(RESET|CLOSE)\s+ALL\b", re.IGNORECASE)
_QUERY = re.compile(r"\s*(SELECT|INSERT|UPDATE|DELETE|WITH)\b", re.IGNORECASE)
_ERASES = re.compile(r"^\s*END\b|(^|;)\s*(COMMIT|RESET\s+ALL)\b", re.IGNORECASE)
_ROLLS_BACK = re.compile(r"(^|;)\s*(ROLLBACK|ABORT)\b", re.IGNORECASE)


def rolls_back_to_savepoint(statement: str) -> bool:
    match = _SAVEPOINT.fullmatch(statement)
    return bool(match and match["rollback"])


def traces_for(dialect: str, *, from_start: bool) -> "Traces":
    """An adapter that traces `from_start` calls `begin` before the transaction's first statement."""
    if dialect == "postgresql":
        return _Setting() if from_start else _SettingAndCursors()
    return _Counted() if dialect in ("mysql", "mariadb") else Traces()


class Traces:
    """Trusts the statements that it sees. That is enough for a unit test on SQLite, which cannot decide."""

    def __init__(self) -> None:
        self._additions_before: dict[str, int] = {}  # by savepoint; absent if it precedes them all
        self._undone: set[int] = set()
        self._savepoints = self._rollbacks = 0

    def begin(self, execute: Execute) -> None:
        """Prepare a transaction that has just begun."""

    def leave(self, execute: Execute, number: int) -> None:
        """Leave the trace of an addition. They are numbered from 0."""

    def follow(self, statement: str, count: int) -> None:
        """Note a statement that has succeeded after `count` additions."""
        match = _SAVEPOINT.fullmatch(statement)
        if not match:
            return
        name = match["name"].lower()
        if match["rollback"]:
            self._rollbacks += 1
            self._roll_back(name, count)
        else:
            self._savepoints += 1
            self._additions_before[name] = count

    def _roll_back(self, savepoint: str, count: int) -> None:
        self._undone.update(range(self._additions_before.get(savepoint, 0), count))

    def find(self, execute: Execute, count: int) -> set[int]:
        """Return the numbers of the additions that have survived."""
        return set(range(count)) - self._undone


class _Setting(Traces):
    """The setting has the number after that of the latest surviving addition. It starts at 0, so no rollback to a
    savepoint can empty it. If something else has, the followed statements decide, unless that may have been a ROLLBACK.

    Only SET and SHOW run before the application's first query. A query would take the transaction's snapshot, which
    SET TRANSACTION and LOCK must precede.
    """

    def __init__(self) -> None:
        super().__init__()
        self._kept: set[int] = set()  # as of the latest read; `_undone` has what was followed since
        self._transaction_id: str | None = None  # at the latest addition, if the transaction had written by then
        self._has_snapshot = self._saw_erasure = self._saw_rollback = self._missed_savepoint = self._in_doubt = False

    def begin(self, execute: Execute) -> None:
        execute(f"SET LOCAL {_SETTING} = 0")

    def leave(self, execute: Execute, number: int) -> None:
        setting = transaction_id = None
        if self._has_snapshot:
            ((setting, transaction_id),) = execute(f"SELECT {_READ}, pg_current_xact_id_if_assigned()::text")
        elif self._kept:
            ((setting,),) = execute(f"SHOW {_SETTING}")
        self._drop_undone(execute, setting)
        execute(f"SET LOCAL {_SETTING} = {number + 1}")
        self._kept.add(number)
        self._transaction_id = transaction_id

    def follow(self, statement: str, count: int) -> None:
        super().follow(statement, count)
        erases = bool(_ERASES.search(statement))
        rolls_back = bool(_ROLLS_BACK.search(statement)) and not rolls_back_to_savepoint(statement)
        self._has_snapshot = (self._has_snapshot or bool(_QUERY.match(statement))) and not (erases or rolls_back)
        if self._kept:
            self._saw_erasure |= erases
            self._saw_rollback |= rolls_back

    def _roll_back(self, savepoint: str, count: int) -> None:
        if savepoint in self._additions_before:
            super()._roll_back(savepoint, count)
        else:
            self._missed_savepoint = True

    def find(self, execute: Execute, count: int) -> set[int]:
        ((setting,),) = execute(f"SELECT {_READ}")
        self._drop_undone(execute, setting)
        if self._in_doubt:
            raise UsageError(
                "cannot tell whether the work around an added operation has survived: remove the ROLLBACK, COMMIT "
                "or RESET ALL that follows it, or pass untraced_additions=True to the client to submit it regardless"
            )
        return self._kept

    def _drop_undone(self, execute: Execute, setting: str | None) -> None:
        if setting:
            self._kept = {number for number in self._kept if number < int(setting)}
        else:
            self._kept -= self._undone
            if self._kept and (self._missed_savepoint or self._may_have_rolled_back(execute)):
                self._in_doubt = True
        self._undone.clear()
        self._missed_savepoint = False

    def _may_have_rolled_back(self, execute: Execute) -> bool:
        if self._saw_rollback:
            return True
        if self._transaction_id is None:
            return not self._saw_erasure
        ((status,),) = execute(f"SELECT pg_xact_status('{int(self._transaction_id)}')")
        return status not in ("in progress", "committed")


class _SettingAndCursors(Traces):
    """Each addition appends a name to the setting, and opens a cursor with that name. A rollback removes both, whereas
    RESET ALL and CLOSE ALL each remove only one.
    """

    def __init__(self) -> None:
        super().__init__()
        self._prefix = f"assent_{secrets.token_hex(4)}_"  # a test's transaction contains several local commits
        self._transactions: set[str] = set()
        self._cleanups: set[str] = set()

    def leave(self, execute: Execute, number: int) -> None:
        name = f"{self._prefix}{number}"
        ((began, _),) = execute(f"SELECT {_BEGAN}, set_config('{_SETTING}', concat({_READ}, ' {name}'), true) IS NULL")
        self._transactions.add(began)
        execute(f"DECLARE {name} CURSOR FOR SELECT")

    def follow(self, statement: str, count: int) -> None:
        self._cleanups.update(word.upper() for word in _CLEANUP.findall(statement))

    def find(self, execute: Execute, count: int) -> set[int]:
        cursors = "(SELECT string_agg(name, ' ') FROM pg_cursors)"
        ((began, traces),) = execute(f"SELECT {_BEGAN}, concat({_READ}, ' ', {cursors})")
        if self._transactions != {began}:
            raise UsageError("the transaction ended after an operation was added: remove the COMMIT or ROLLBACK")
        names = set(traces.split())
        numbers = {number for number in range(count) if f"{self._prefix}{number}" in names}
        if self._cleanups == {"RESET", "CLOSE"} and len(numbers) < count:
            raise UsageError("RESET ALL and CLOSE ALL have erased the record of the added operations: run them earlier")
        return numbers


class _Counted(Traces):
    """For MySQL and MariaDB."""

    def leave(self, execute: Execute, number: int) -> None:
        execute(f"SAVEPOINT assent_added_{number}")
        if number == 0:
            self._counters = _read_counters(execute)
            self._savepoints = self._rollbacks = 0

    def find(self, execute: Execute, count: int) -> set[int]:
        ran = {name: value - self._counters[name] for name, value in _read_counters(execute).items()}
        rollbacks = ran["com_rollback_to_savepoint"]
        if rollbacks == self._rollbacks and (not rollbacks or ran["com_savepoint"] == self._savepoints):
            return super().find(execute, count)
        # Newest first, because a release also removes the later savepoints. For that reason it hides a rollback.
        numbers = {number for number in reversed(range(count)) if _release(execute, f"assent_added_{number}")}
        if len(numbers) < count and ran["com_release_savepoint"]:
            raise UsageError(
                "cannot tell which operations have survived, because a stored routine or the driver's own cursor "
                "has used savepoints: add the operations outside all savepoints"
            )
        return numbers


def _read_counters(execute: Execute) -> dict[str, int]:
    return {name.lower(): int(value) for name, value in execute(_COUNTERS)}


def _release(execute: Execute, savepoint: str) -> bool:
    """Release a savepoint, and return whether it existed."""
    try:
        execute(f"RELEASE SAVEPOINT {savepoint}")
    except Exception as error:
        cause = error.__cause__ or error  # ORMs wrap the driver's error
        if _NO_SUCH_SAVEPOINT not in (*cause.args[:1], getattr(cause, "errno", None)):
            raise
        return False
    return True
