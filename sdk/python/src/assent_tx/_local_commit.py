"""Lets the application's own COMMIT decide a submission.

    flush --> submit with decided_by --> run the mark --> COMMIT --> request the commit, which calls the agent's check

A failure before COMMIT rolls the local transaction back, so nothing can commit. After that only the check knows.
"""

import typing
from collections.abc import Iterable
from typing import TypedDict

from ._database import check_outside
from ._errors import Aborted, LocalCommitLost, OutcomeUnknown, Rejected, Replayed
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
from ._settings import log
from ._tx import Attempt

_CHECK_WAIT = 10.0  # the least time that the check gets, even after the deadline


class CommitOptions(TypedDict, total=False):
    idempotency_key: str
    """1 to 255 bytes, such as "order/4711". A duplicate rolls its local work back, and raises `Replayed`."""
    labels: Labels
    locks: Locks
    """Keys of the deciding service. Transactions that lock them see all of the work or none. Default: no keys."""
    timeout: Duration
    """Bounds the time until the local commit. Default: 10 s."""
    idle_timeout: Duration
    """How long the other services wait for an application that has died. Default: 10 s."""
    deadline: Duration
    """How long the client waits for the coordinator before the local commit. Default: `timeout` plus 10 s."""


class Deciding(typing.Protocol):
    """An open, outermost transaction in the application's database."""

    async def flush(self) -> None: ...

    async def execute(self, statement: str) -> None: ...

    async def commit(self) -> None: ...

    async def rollback(self) -> None:
        """End the transaction if it is still open."""


async def commit_local(
    protocol: Protocol, local: Deciding, service: str, operations: Iterable[Operation], options: CommitOptions
) -> Transaction:
    """Commit a local transaction and the operations atomically. It always ends the local transaction."""
    try:
        check_options(options, CommitOptions)
        check_outside()
        await local.flush()
        scope, fields = protocol.submission(operations, options)
        fields |= present(
            decided_by=present(service=service, locks=wire_locks(options.get("locks", ()))),
            idle_timeout=wire_duration(options.get("idle_timeout")),
            wait="decided",  # an abort must not keep the local rows locked while it completes
        )
    except BaseException:
        await _roll_back(protocol, local)
        raise
    await _mark(protocol, local, scope, fields)
    return await _decide(protocol, local, scope, fields["id"])


async def _roll_back(protocol: Protocol, local: Deciding) -> None:
    try:
        await protocol.nodes.io.shield(local.rollback())
    except Exception as error:  # the transaction ends with its connection
        log.debug("cannot roll back the local transaction: %s", error)


async def _mark(protocol: Protocol, local: Deciding, scope: Scope, fields: View) -> None:
    try:
        view = await protocol.open(scope, "/v1/transactions", fields, None, _is_ready_or_decided)
        if not view.get("mark"):
            raise _why_no_mark(view, fields["id"])
        await local.execute(view["mark"]["sql"])
    except BaseException as error:
        try:
            await _roll_back(protocol, local)
        finally:
            # Unlike a commit request, a rollback also stops a submission that is still on its way.
            if scope.sent and not isinstance(error, Aborted | Rejected | Replayed):
                await Attempt(protocol.nodes, scope, fields["id"]).send_last("rollback")
        if isinstance(error, Unanswered):  # it cannot commit without its mark
            raise error.rejection from None
        raise


def _is_ready_or_decided(view: View) -> bool:
    return bool(view.get("mark")) or is_decided(view)


def _why_no_mark(view: View, id: str) -> Exception:
    if view["id"] != id:
        return Replayed(transaction_of(view, replayed=True))
    return abort_of(view) or OutcomeUnknown(id, "an operator has committed it, but its local work is rolled back")


async def _decide(protocol: Protocol, local: Deciding, scope: Scope, id: str) -> Transaction:
    failure: Exception | None = None
    try:
        await local.commit()
    except Exception as error:
        failure = error
        await _roll_back(protocol, local)  # the check waits while the transaction is open
    except BaseException as error:
        error.add_note(f"the local COMMIT of transaction {id} was interrupted, and its outcome is unknown")
        try:
            await _roll_back(protocol, local)
        finally:
            await Attempt(protocol.nodes, scope, id).send_last("commit")
        raise

    attempt = Attempt(protocol.nodes, scope.within(max(scope.remaining(), _CHECK_WAIT)), id)
    try:
        await attempt.commit()
    except (OutcomeUnknown, Rejected) as error:
        raise OutcomeUnknown(id, f"the operations will follow the local COMMIT: {error.message}") from failure
    except Aborted as abort:
        if failure is None:
            raise LocalCommitLost(id, str(abort)) from None
    if failure and attempt.abort():
        raise failure
    if failure:
        log.error("transaction %s has committed, although its local commit raised an exception", id, exc_info=failure)
    assert attempt.view
    return transaction_of(attempt.view)
