"""Lets the application's own COMMIT decide a submission.

    flush --> submit with decided_by --> callbacks, flush --> run the mark --> COMMIT --> request the commit

The commit request calls the agent's check. A failure before COMMIT rolls the local transaction back, so nothing can
commit. After that only the check knows.

Only the callbacks may do local work after the submission. The transaction then holds Assent's keys, so a wait for a row
could be a deadlock that nobody detects.
"""

import math
import typing
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, AsyncExitStack, contextmanager, nullcontext
from typing import Any, Literal, TypedDict

from ._added import Added, Addition, BeforeCommit
from ._database import check_outside, invoke
from ._errors import Aborted, LocalCommitLost, OutcomeUnknown, Rejected, UsageError
from ._expiry import Expiry, time_for_mark
from ._idempotency import Replayed
from ._io import Coro
from ._model import (
    Duration,
    Locks,
    Operation,
    Transaction,
    View,
    abort_of,
    is_decided,
    present,
    transaction_of,
    wire_duration,
    wire_locks,
)
from ._nodes import Scope, Unanswered
from ._protocol import Labels, Protocol, check_options
from ._return_early import BackgroundChecks
from ._settings import log
from ._traces import lacks_savepoint
from ._tx import Attempt

_CHECK_WAIT = 10.0  # the least time that the check gets, even after the deadline
_FAIL_FAST_CHECK_WAIT = 5.0  # the most that the check gets, with fail_fast, while the caller keeps a connection


class CommitOptions(TypedDict, total=False):
    idempotency_key: str
    """1 to 255 bytes, such as "order/4711". A duplicate rolls its local work back, and raises `Replayed`."""
    labels: Labels
    locks: Locks
    """Keys of the deciding service. Transactions that lock them see all of the work or none. Default: no keys."""
    timeout: Duration
    """Bounds the time until the local commit. Default: 10 s, plus the timeouts of the actions that have an undo."""
    idle_timeout: Duration
    """How long the other services wait for an application that has died. Default: 10 s."""
    deadline: Duration
    """How long the client waits for the coordinator before the local commit. Default: `timeout` plus 10 s."""
    wait: Literal["decided"]
    """Return at the decision. By default, the other services get a second to apply it."""


class Deciding(typing.Protocol):
    """An open, outermost transaction in the application's database."""

    added: Added

    async def run[T](self, function: Callable[[], T]) -> T:
        """Call a function that uses `flush` or `execute`."""

    def flush(self) -> None: ...

    def execute(self, statement: str) -> Sequence[Sequence[Any]]: ...

    def check_binds(self) -> None:
        """Raise UsageError if `commit` would also commit writes to another database."""

    async def commit(self, prepare: Callable[[], Coro[None]], *, rehearsal: bool) -> None:
        """Commit, and call `prepare` after the ORM's own hooks. A rehearsal may be inside a test's transaction."""

    async def rollback(self) -> None:
        """End the transaction if it is still open."""

    def keeps_connection(self) -> bool:
        """Return whether the transaction has ended without returning its connection."""

    def disconnect(self) -> None:
        """End the database session of a synchronous driver, from another thread."""


def merge_options(options: CommitOptions, additions: Iterable[Addition]) -> dict[str, Any]:
    merged: dict[str, Any] = dict(options)
    for addition in additions:
        for name, value in addition.options.items():
            if merged.setdefault(name, value) != value:
                raise UsageError(f"the transaction was given two different values for {name}")
    return merged


def needs_submission(options: CommitOptions, additions: Sequence[Addition]) -> bool:
    keyed = merge_options(options, additions).keys() & {"idempotency_key", "locks"}
    return bool(keyed) or any(addition.operations for addition in additions)


class LocalCommit:
    """Commits a local transaction and its operations atomically."""

    _rehearsal = False
    _scope: Scope
    _fields: View
    _prepared: View

    def __init__(
        self,
        protocol: Protocol,
        local: Deciding,
        service: str,
        options: CommitOptions,
        background: BackgroundChecks | None = None,
    ):
        self._protocol, self._local, self._service, self._options = protocol, local, service, options
        self._background = background
        self._may_be_open = False  # at the coordinator
        self._marked = False
        self._wait: Literal["decided"] | None = None  # for the commit request

    async def run(self, *, optional: bool = False) -> Transaction | None:
        """End the local transaction. If the submission is `optional` and empty, commit without it, and return None."""
        try:
            check_options(self._options, CommitOptions)
            check_outside()
            await self._local.commit(lambda: self._prepare(optional), rehearsal=self._rehearsal)
        except BaseException as error:
            if self._marked and isinstance(error, Exception):
                await self._roll_back()  # the check waits while the transaction is open
                return await self._decide(error)
            await self._abandon(error)
            raise
        return await self._decide(None) if self._marked else None

    async def _prepare(self, optional: bool) -> None:
        local = self._local
        await local.run(local.flush)
        additions = await local.run(lambda: local.added.seal(local.execute))
        if optional and not needs_submission(self._options, additions):
            return
        await self._check_work()
        operations = [op for addition in additions for op in addition.operations]
        view = await self._submit(operations, merge_options(self._options, additions))
        if callbacks := [addition.before_commit for addition in additions if addition.before_commit]:
            await self._call(callbacks, view)
        await self._mark(view)
        self._prepared = view
        self._marked = True

    async def _execute(self, statement: str) -> None:
        await self._local.run(lambda: self._local.execute(statement))

    async def _check_work(self) -> None:
        await self._local.run(self._local.check_binds)
        await self._check_constraints()

    async def _check_constraints(self) -> None:
        if self._local.added.dialect == "postgresql" and not self._protocol.local.late_constraints:
            await self._execute("SET CONSTRAINTS ALL IMMEDIATE")

    async def _submit(self, operations: list[Operation], options: dict[str, Any]) -> View:
        self._wait = options.get("wait")
        self._scope, self._fields = self._protocol.submission(operations, options)
        self._fields |= present(
            decided_by=present(service=self._service, locks=wire_locks(options.get("locks", ()))),
            idle_timeout=wire_duration(options.get("idle_timeout")),
            wait="decided",  # an abort must not keep the local rows locked while it completes
        )
        return await self._request_mark()

    async def _request_mark(self) -> View:
        if self._protocol.local.fail_fast:
            self._fields["decided_by"]["fail_fast"] = True
        self._may_be_open = True
        try:
            with self._admitted(self._scope):
                view = await self._protocol.open(
                    self._scope, "/v1/transactions", self._fields, None, _is_ready_or_decided
                )
        except Rejected:
            self._may_be_open = False
            raise
        except Unanswered as error:  # it cannot commit without its mark
            raise error.rejection from None
        if not view.get("mark"):
            self._may_be_open = False
            raise why_no_mark(view, self._fields["id"])
        return view

    @contextmanager
    def _admitted(self, scope: Scope) -> Iterator[None]:
        """Enclose a request that precedes the mark. With `fail_fast`, it gives up during an outage."""
        with self._protocol.nodes.breaker.admit() if self._protocol.local.fail_fast else nullcontext() as permit:
            scope.fail_fast = permit
            yield

    async def _call(self, callbacks: list[BeforeCommit], view: View) -> None:
        transaction, is_async = transaction_of(view), self._protocol.nodes.io.is_async
        allowed = math.inf if self._rehearsal else time_for_mark(view)
        message = (
            f"before_commit took more than {allowed:g} s, so nothing has committed: "
            "shorten the callback, or raise idle_timeout and timeout"
        )
        expiry = Expiry(allowed, lambda: Aborted(transaction.id, "IDLE_TIMEOUT", message, self._service))
        await self._execute("SAVEPOINT assent_submitted")
        async with AsyncExitStack() as limit:
            if is_async:
                await limit.enter_async_context(expiry.canceling())
            else:
                limit.enter_context(self._disconnecting(expiry))
            for callback in callbacks:
                await invoke(is_async, callback, transaction)
        await self._local.run(self._local.flush)
        self._local.added.check_complete()
        try:
            await self._execute("RELEASE SAVEPOINT assent_submitted")
        except Exception as error:
            if not lacks_savepoint(error):
                raise
            raise UsageError("before_commit has undone earlier work or ignored an error: all is rolled back") from error
        await self._check_work()

    def _disconnecting(self, expiry: Expiry) -> AbstractContextManager[None]:
        if self._rehearsal:
            return nullcontext()
        return expiry.disconnecting(self._protocol.nodes.io, self._local.disconnect)

    async def _mark(self, view: View) -> None:
        self._local.added.check_complete()
        await self._execute(view["mark"]["sql"])

    async def _roll_back(self) -> None:
        try:
            await self._protocol.nodes.io.shield(self._local.rollback())
        except Exception as error:  # the transaction ends with its connection
            log.debug("cannot roll back the local transaction: %s", error)

    async def _abandon(self, error: BaseException) -> None:
        try:
            await self._roll_back()
        finally:
            if self._may_be_open and self._scope.sent:
                id = self._fields["id"]
                if self._marked:
                    error.add_note(f"the local COMMIT of transaction {id} was interrupted, and its outcome is unknown")
                # Unlike a commit request, a rollback also stops a submission that is still on its way.
                await Attempt(self._protocol.nodes, self._scope, id).send_last("commit" if self._marked else "rollback")

    async def _decide(self, failure: Exception | None) -> Transaction:
        id = self._fields["id"]
        if failure is None and self._background and self._background.start(self._scope, id):
            return transaction_of(self._prepared | {"state": "committing"})
        attempt = Attempt(self._protocol.nodes, self._scope.within(self._check_wait()), id)
        try:
            await attempt.commit(self._wait)
        except (OutcomeUnknown, Rejected) as error:
            raise OutcomeUnknown(id, f"the operations will follow the local COMMIT: {error.message}") from failure
        except Aborted as abort:
            if failure is None:
                raise LocalCommitLost(id, str(abort)) from None
        if failure and attempt.abort():
            raise failure
        if failure:
            message = "transaction %s has committed, although its local commit raised an exception"
            log.error(message, id, exc_info=failure)
        if not self._wait:
            await attempt.await_completion()
        assert attempt.view
        return transaction_of(attempt.view)

    def _check_wait(self) -> float:
        settings = self._protocol.local
        if settings.fail_fast and not settings.release_connections and self._local.keeps_connection():
            return _FAIL_FAST_CHECK_WAIT
        return max(self._scope.remaining(), _CHECK_WAIT)


def _is_ready_or_decided(view: View) -> bool:
    return bool(view.get("mark")) or is_decided(view)


def why_no_mark(view: View, id: str) -> Exception:
    if view["id"] != id:
        return Replayed(transaction_of(view, replayed=True))
    return abort_of(view) or OutcomeUnknown(id, "an operator has committed it, but its local work is rolled back")
