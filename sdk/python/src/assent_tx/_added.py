"""What has been added to a local transaction, and which of it has survived the transaction's savepoints.

Each addition leaves a trace in the transaction, so the database can say whether a rollback has undone it:

* On PostgreSQL, its number is appended to a transaction-local setting, which a rollback restores.
* MySQL has no such state that an ordinary account may write. So the savepoint statements are followed as they run, and
  the server's counters prove that none was missed. If one was, a savepoint of the addition's own is looked for.
"""

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, TypeAlias

from . import _json
from ._errors import UsageError
from ._model import Operation, Transaction, lock_list

Execute: TypeAlias = Callable[[str], Sequence[Sequence[Any]]]
"""Runs a statement in the local transaction, and returns its rows."""
BeforeCommit: TypeAlias = Callable[[Transaction], object]

SETTING = "assent.added"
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
_RESET_ALL = re.compile(r"\bRESET\s+ALL\b", re.IGNORECASE)


def rolls_back_to_savepoint(statement: str) -> bool:
    match = _SAVEPOINT.fullmatch(statement)
    return bool(match and match["rollback"])


def snapshot(operations: Iterable[Operation]) -> list[Operation]:
    """Copy operations, because the application may reuse its objects before the commit."""
    return [
        replace(op, payload=_json.loads(_json.dumps(op.payload)), locks=tuple(lock_list(op.locks))) for op in operations
    ]


@dataclass(frozen=True, slots=True)
class Addition:
    operations: Sequence[Operation] = ()
    before_commit: BeforeCommit | None = None
    options: Mapping[str, Any] = field(default_factory=dict)


class Added:
    """The additions to one transaction. The adapter reports each statement that succeeds to `follow`."""

    def __init__(self, dialect: str):
        self.dialect = dialect
        self.last: Addition | None = None
        """What the commit itself adds, which no savepoint can undo."""
        self.sealed: list[Addition] | None = None
        self._additions: list[Addition] = []
        self._came_late = False
        self._traces = {"postgresql": _Setting, "mysql": _Counted, "mariadb": _Counted}.get(dialect, _Followed)()

    def follow(self, statement: str) -> None:
        if self._additions:
            self._traces.follow(statement, len(self._additions))

    def add(self, execute: Execute, addition: Addition) -> None:
        self.check_open()
        self._traces.leave(execute, len(self._additions))
        self._additions.append(addition)

    def check_open(self) -> None:
        """Reject an addition after the submission. The transaction then fails, even if the caller ignores the error."""
        self._came_late = self.sealed is not None
        self.check_complete()

    def check_complete(self) -> None:
        if self._came_late:
            raise UsageError("the transaction was already submitted, so nothing can be added: it is rolled back")

    def seal(self, execute: Execute) -> list[Addition]:
        """End the additions, and return those that have survived."""
        if self.sealed is None:
            numbers = self._traces.find(execute, len(self._additions)) if self._additions else set()
            self.sealed = [addition for number, addition in enumerate(self._additions) if number in numbers]
            if self.last:
                self.sealed.append(self.last)
        return self.sealed


class _Followed:
    """Trusts the statements that it sees. That is enough for a unit test on SQLite, which cannot decide."""

    def __init__(self) -> None:
        self._additions_before: dict[str, int] = {}  # by savepoint; absent if it precedes them all
        self._undone: set[int] = set()
        self._savepoints = self._rollbacks = 0

    def leave(self, execute: Execute, number: int) -> None:
        """Leave the trace of an addition."""

    def follow(self, statement: str, count: int) -> None:
        match = _SAVEPOINT.fullmatch(statement)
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


class _Setting(_Followed):
    def __init__(self) -> None:
        self._transactions: set[str] = set()
        self._was_reset = False

    def leave(self, execute: Execute, number: int) -> None:
        appended = f"concat(current_setting('{SETTING}', true), ' {number}')"
        ((began, _),) = execute(f"SELECT {_BEGAN}, set_config('{SETTING}', {appended}, true) IS NULL")
        self._transactions.add(began)

    def follow(self, statement: str, count: int) -> None:
        self._was_reset |= bool(_RESET_ALL.search(statement))

    def find(self, execute: Execute, count: int) -> set[int]:
        ((began, setting),) = execute(f"SELECT {_BEGAN}, current_setting('{SETTING}', true)")
        if self._transactions != {began}:
            raise UsageError("the transaction ended after an operation was added: remove the COMMIT or ROLLBACK")
        numbers = set(map(int, (setting or "").split()))
        if self._was_reset and len(numbers) < count:
            raise UsageError("RESET ALL has erased the record of the added operations: run it before you add any")
        return numbers


class _Counted(_Followed):
    def leave(self, execute: Execute, number: int) -> None:
        execute(f"SAVEPOINT assent_added_{number}")
        if number == 0:
            self._counters = _read_counters(execute)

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
