"""Each addition leaves a trace in its transaction, so that the database can say whether a rollback has undone it.

On PostgreSQL, the trace is a count: see _counter.py. MySQL has no state that a rollback restores and that an ordinary
account may write. So the savepoint statements are followed as they run, and the server's counters prove that none was
missed. If one was, a savepoint of the addition's own is looked for.
"""

import re
from collections.abc import Callable, Sequence
from typing import Any

from ._errors import UsageError

type Execute = Callable[[str], Sequence[Sequence[Any]]]
"""Runs a statement in the local transaction, and returns its rows."""

_COUNTERS = (
    "SHOW SESSION STATUS WHERE Variable_name IN ('Com_savepoint', 'Com_rollback_to_savepoint', 'Com_release_savepoint')"
)
# No such savepoint, no transaction and a failed transaction on PostgreSQL. No such savepoint on MySQL and on SQLite.
_LACKS_SAVEPOINT = ("3B001", "25P01", "25P02", 1305, "SQLITE_ERROR")
SAVEPOINT = re.compile(
    r"""\s* (?: SAVEPOINT | (?P<rollback> ROLLBACK \s+ (?:WORK\s+)? TO (?:\s+SAVEPOINT)? ) )
        \s+ [`"]? (?P<name>\w+) [`"]? \s* (?: /\* [^*]* \*/ )? [\s;]*""",
    re.ASCII | re.IGNORECASE | re.VERBOSE,
)


def lacks_savepoint(error: Exception) -> bool:
    """Return whether RELEASE SAVEPOINT has failed because of earlier statements, and not because of the connection."""
    cause = error.__cause__ or error  # ORMs wrap the driver's error
    codes = [getattr(cause, name, None) for name in ("sqlstate", "pgcode", "errno", "sqlite_errorname")]
    return any(code in _LACKS_SAVEPOINT for code in (*cause.args[:1], *codes))


def traces_for(dialect: str) -> Traces:
    """For any database but PostgreSQL."""
    return _Counted() if dialect in ("mysql", "mariadb") else Traces()


class Traces:
    """Trusts the statements that it sees. That is enough for a unit test on SQLite, which cannot decide."""

    def __init__(self) -> None:
        self._additions_before: dict[str, int] = {}  # by savepoint; absent if it precedes them all
        self._undone: set[int] = set()
        self._savepoints = self._rollbacks = 0

    def leave(self, execute: Execute, number: int) -> None:
        """Leave the trace of an addition. They are numbered from 0."""

    def follow(self, statement: str, count: int) -> None:
        """Note a statement that has succeeded after `count` additions."""
        match = SAVEPOINT.fullmatch(statement)
        if not match:
            return
        name = match["name"].lower()
        if match["rollback"]:
            self._rollbacks += 1
            self._undone.update(range(self._additions_before.get(name, 0), count))
        else:
            self._savepoints += 1
            self._additions_before[name] = count

    def find(self, execute: Execute, count: int) -> set[int]:
        """Return the numbers of the additions that have survived."""
        return set(range(count)) - self._undone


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
        if not lacks_savepoint(error):
            raise
        return False
    return True
