"""A local commit that submits before it takes a connection.

    wait for a slot --> submit --> connect, begin --> the block --> flush --> run the mark --> as in _local_commit.py

The operations belong to one local transaction. If the block ends that transaction, drivers silently begin another,
which must not run the mark. So the transaction starts with a statement whose effect ends with it: a setting on
PostgreSQL, where a savepoint would forbid SET TRANSACTION, and on MySQL the savepoint that the mark requires.

The call holds no row when it submits, so another call may still commit first. Messages with an order key therefore take
their place in the queue with a second request, directly before the mark, when the local transaction holds all its rows.
Only the coordinator knows whether an action has an order key, because it derives some from the payload.
"""

import math
import time
import typing
import warnings
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from concurrent.futures import Future
from contextlib import asynccontextmanager, contextmanager

from ._checkout import Wait
from ._database import check_outside, inside, server_error
from ._errors import Aborted, Rejected, UsageError
from ._expiry import Expiry, time_for_mark
from ._io import block
from ._local_commit import CommitOptions, Deciding, LocalCommit, why_no_mark
from ._model import Operation, Transaction, View, seconds, transaction_of
from ._nodes import MAX_BACKOFF, Unanswered
from ._protocol import Protocol, check_options
from ._return_early import BackgroundChecks
from ._slots import Slot
from ._traces import lacks_savepoint
from ._tx import Attempt

# The rest of the allowed time is for the block. Otherwise an overloaded pool would serve only calls that then expire.
_SHARE_FOR_CONNECTING = 0.75
_SETTING = "assent.reserved"
_FIRST_STATEMENTS = {
    "postgresql": f"SET LOCAL {_SETTING} = on",
    "mysql": "SAVEPOINT assent_begun",
    "mariadb": "SAVEPOINT assent_begun",
}
_NOT_MARKABLE, _MARKED_LATE = "AS011", "AS012"

_ADVICE = "pass all operations to reserve_first, or use commit (atomic in Django) if they follow from the local work"
_ALREADY_SUBMITTED = f"nothing can be added inside reserve_first, so the work is rolled back: {_ADVICE}"
ENDED = (
    "the operations are canceled, because the block of reserve_first has committed, rolled back, run RESET ALL or "
    "ignored an error that ended its transaction: leave the block to commit, and raise an exception to roll back"
)
WROTE_NOTHING = (
    "the block of reserve_first wrote nothing to the database, so its operations are canceled: check that it writes "
    "through the given session or database, not another connection, and that its write matched a row; "
    "use submit only if there is no local work"
)
NOT_ENTERED = (
    "reserve_first() was called without `with`, so nothing was submitted: "
    "put the local work in a `with` block, or in `async with` for async_reserve_first"
)


class EntryCheck:
    """Reports a context manager that is discarded unused, because the work after it would commit without operations.

    Only the manager may refer to this object. `reject_work` must make that work raise `NOT_ENTERED`.
    """

    def __init__(self, reject_work: Callable[[], None]):
        self._reject_work = reject_work
        self.entered = False

    def __del__(self) -> None:
        if not self.entered:
            self._reject_work()
            warnings.warn(NOT_ENTERED, RuntimeWarning, stacklevel=2)


class Reserving(Deciding, typing.Protocol):
    """A local transaction that has not begun. Until it has, `rollback` leaves the application's work alone."""

    def has_connection(self) -> bool:
        """Return whether `begin` will use a connection that the caller already holds."""

    async def begin(self, wait: Wait | None) -> None:
        """Take a connection, with `wait` if that can block, and set `added`."""

    def start_with(self, statement: str) -> None:
        """Run a statement before any of the block's. Call it through `run`."""


class ReserveFirst(LocalCommit):
    """One call. Use it through `blocking` or `awaiting`."""

    _local: Reserving

    def __init__(
        self,
        protocol: Protocol,
        local: Reserving,
        service: str,
        options: CommitOptions,
        background: BackgroundChecks | None = None,
    ):
        super().__init__(protocol, local, service, options, background)
        self._slots, self._slot = protocol.slots(service), Slot()
        self._reserved_at = 0.0
        self._allowed = math.inf  # from then until the coordinator runs the check by itself

    @contextmanager
    def blocking(self, operations: Iterable[Operation]) -> Iterator[Transaction]:
        transaction = block(self._reserve(operations))
        try:
            with self._disconnecting(self._expiry()), inside(transaction.id, _ADVICE):
                yield transaction
        except BaseException as error:
            block(self._abandon(error))
            raise
        block(self.run())

    @asynccontextmanager
    async def awaiting(self, operations: Iterable[Operation]) -> AsyncIterator[Transaction]:
        transaction = await self._reserve(operations)
        try:
            async with self._expiry().canceling():
                with inside(transaction.id, _ADVICE):
                    yield transaction
        except BaseException as error:
            await self._abandon(error)
            raise
        await self.run()

    def _expiry(self) -> Expiry:
        return Expiry(self._time_left(), self._too_slow)

    def _time_left(self) -> float:
        return self._reserved_at + self._allowed - time.monotonic()

    async def _reserve(self, operations: Iterable[Operation]) -> Transaction:
        check_options(self._options, CommitOptions)
        check_outside()
        if not (operations := list(operations)):
            raise UsageError("reserve_first needs operations: without any, use an ordinary transaction")
        try:
            try:
                self._prepared = await self._submit(operations, dict(self._options))
                await self._connect()
                self._slots.connected(self._slot, self._allowed)
            finally:
                self._slots.free(self._slot)
            self._local.added.forbid(_ALREADY_SUBMITTED)
            if statement := _FIRST_STATEMENTS.get(self._local.added.dialect):
                await self._local.run(lambda: self._local.start_with(statement))
            return transaction_of(self._prepared)
        except BaseException as error:
            await self._abandon(error)
            raise

    async def _request_mark(self) -> View:
        if any(operation.get("action") for operation in self._fields["operations"]):
            self._fields["decided_by"]["order_later"] = True
        if self._local.has_connection():  # the calls that hold the slots may be waiting for this connection
            view = await super()._request_mark()
        else:
            await self._slots.take(self._slot, self._scope.remaining())
            with self._slots.submitting(self._slot):
                view = await super()._request_mark()
        self._reserved_at, self._allowed = time.monotonic(), time_for_mark(view)
        return view

    async def _connect(self) -> None:
        self._check_time()
        await self._local.begin(self._await_connection)
        self._check_time()

    async def _await_connection(self, arrived: Future[typing.Any]) -> None:
        while not arrived.done():
            await self._protocol.nodes.io.wait(arrived, self._check_time())

    def _check_time(self) -> float:
        """Return how long the call may still wait for a connection, or fail."""
        limit = min(self._scope.deadline, self._reserved_at + _SHARE_FOR_CONNECTING * self._allowed)
        if (remaining := limit - time.monotonic()) > 0:
            return remaining
        message = (
            "no connection to the database was free in time, so nothing has committed: "
            "enlarge the connection pool, lower reserve_first_limit, or move the call out of a transaction that "
            "holds a connection"
        )
        raise Aborted(self._prepared["id"], "NO_CONNECTION", message, self._service, retry=True)

    async def _prepare(self, optional: bool) -> None:
        await self._local.run(self._local.flush)
        self._local.added.check_complete()
        if self._local.added.dialect == "postgresql":
            await self._local.run(self._check_setting)
        await self._check_work()  # it can wait for a row, so it must precede the order request
        if _needs_order(self._prepared):
            await self._order()
        try:
            await self._mark(self._prepared)
        except Exception as error:
            if cause := self._explain(error):
                raise cause from error
            raise
        self._marked = True

    async def _order(self) -> None:
        """Request the place of the messages. The deadline begins again, because the block may have used it up."""
        id, left = self._prepared["id"], self._time_left()
        if left <= 0:
            raise self._too_slow()
        scope = self._scope.within(min(left, seconds(self._options.get("deadline", left))))
        try:
            with self._admitted(scope):
                view = await Attempt(self._protocol.nodes, scope, id).request("order", b"{}")
        except Unanswered as error:
            raise self._not_ordered(error.rejection) from None
        except Rejected as error:
            raise self._not_ordered(error) from None
        if view.get("abort", {}).get("reason") == "CHECK_REFUSED":
            raise self._too_slow()
        if not view.get("awaits_local_commit"):
            raise why_no_mark(view, id)

    def _not_ordered(self, last: Rejected) -> Exception:
        """Translate a failure of the order request. Without its mark, the transaction cannot commit."""
        if self._time_left() <= MAX_BACKOFF:  # the retries end once the next backoff would not fit
            message = (
                f"the coordinator did not order the messages before the call's {self._allowed:g} s had passed, "
                f"so nothing has committed: check that every shard has a leader; last: {last}"
            )
            return Aborted(self._prepared["id"], "IDLE_TIMEOUT", message, self._service)
        if last.reason == "OUTCOME_UNKNOWN":
            return Rejected("UNAVAILABLE", "the messages were not ordered by the deadline, so nothing has committed")
        return last

    def _check_setting(self) -> None:
        try:
            ((value,),) = self._local.execute(f"SHOW {_SETTING}")
        except Exception as error:
            if lacks_savepoint(error):  # which includes a failed transaction
                raise UsageError(ENDED) from error
            raise
        if value != "on":
            raise UsageError(ENDED)

    def _explain(self, error: Exception) -> Exception | None:
        """Translate an error of the mark."""
        state, _ = server_error(error)
        if state == _NOT_MARKABLE:
            return UsageError(WROTE_NOTHING if self._local.added.dialect == "postgresql" else ENDED)
        # A late mark can also get a serialization failure, and some drivers of MySQL hide the SQLSTATE.
        if state == _MARKED_LATE or self._time_left() <= 0:
            return self._too_slow()
        return None

    def _too_slow(self) -> Aborted:
        message = (
            f"the wait for a connection and the block of reserve_first took more than {self._allowed:g} s, "
            "so nothing has committed: shorten the block, or raise idle_timeout and timeout"
        )
        return Aborted(self._prepared["id"], "IDLE_TIMEOUT", message, self._service)


def _needs_order(view: View) -> bool:
    return bool(view.get("mark", {}).get("needs_order"))  # a recorder issues no mark
