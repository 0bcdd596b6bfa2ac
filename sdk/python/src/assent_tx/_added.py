"""What has been added to a local transaction, and which of it has survived the transaction's savepoints."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from . import _json
from ._errors import UsageError
from ._messages import checked_payload
from ._model import Operation, Transaction, lock_list
from ._traces import Execute, Traces

type BeforeCommit = Callable[[Transaction], object]


def snapshot(operations: Iterable[Operation]) -> list[Operation]:
    """Copy operations, because the application may reuse its objects before the commit."""
    return [
        replace(
            op,
            payload=_json.loads(_json.dumps(checked_payload(op.action, op.payload))),
            locks=tuple(lock_list(op.locks)),
        )
        for op in operations
    ]


@dataclass(frozen=True, slots=True)
class Addition:
    operations: Sequence[Operation] = ()
    before_commit: BeforeCommit | None = None
    options: Mapping[str, Any] = field(default_factory=dict)


class Added:
    """The additions to one transaction. The adapter reports each statement that succeeds to `follow`."""

    def __init__(self, dialect: str, traces: Traces):
        self.dialect = dialect
        self.last: Addition | None = None
        """What the commit itself adds, which no savepoint can undo."""
        self.sealed: list[Addition] | None = None
        self._additions: list[Addition] = []
        self._came_late = False
        self._why_closed = "the transaction was already submitted, so nothing can be added: it is rolled back"
        self._traces = traces

    def follow(self, statement: str) -> None:
        self._traces.follow(statement, len(self._additions))

    def add(self, execute: Execute | None, addition: Addition) -> None:
        """Without `execute`, the addition leaves no trace. On PostgreSQL, it then counts as undone."""
        self.check_open()
        if execute:
            self._traces.leave(execute, len(self._additions))
        self._additions.append(addition)

    def check_open(self) -> None:
        """Reject an addition after the submission. The transaction then fails, even if the caller ignores the error."""
        self._came_late = self.sealed is not None
        self.check_complete()

    def check_complete(self) -> None:
        if self._came_late:
            raise UsageError(self._why_closed)

    def forbid(self, message: str) -> None:
        """Accept no additions, because the transaction was submitted before it began."""
        self.sealed, self._why_closed = [], message

    def seal(self, execute: Execute) -> list[Addition]:
        """End the additions, and return those that have survived."""
        if self.sealed is None:
            numbers = self._traces.find(execute, len(self._additions)) if self._additions else set()
            self.sealed = [addition for number, addition in enumerate(self._additions) if number in numbers]
            if self.last:
                self.sealed.append(self.last)
        return self.sealed
