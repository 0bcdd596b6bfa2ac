"""Local commits for Django."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from typing import Any, Unpack

from django.db import DEFAULT_DB_ALIAS, connections, transaction
from django.db.backends.base.base import BaseDatabaseWrapper

from . import _json
from ._client import Client
from ._errors import OutcomeUnknown, UsageError
from ._io import block
from ._local_commit import CommitOptions, commit_local
from ._model import Operation, Transaction, lock_list
from ._protocol import check_options


class _Added(list[Operation]):
    """Operations in the form of a commit hook, because Django discards the hooks of a savepoint that rolls back."""

    def __call__(self) -> None:
        """Do nothing: `atomic` submits them before the commit."""


def _snapshot(op: Operation) -> Operation:
    """Copy an operation, because the application may reuse its objects before the block ends."""
    return replace(op, payload=_json.loads(_json.dumps(op.payload)), locks=lock_list(op.locks))


class Submission:
    """The operations that commit with an `atomic` block."""

    def __init__(self, using: str):
        self.transaction: Transaction | None = None
        """The committed transaction, once a block with operations has ended."""
        self._connection = connections[using]
        self._open = True

    def add(self, *operations: Operation) -> None:
        """Add operations, which are sent when the block ends. An inner block that rolls back discards its own."""
        if not self._open:
            raise UsageError("an operation was added after its atomic block had ended")
        self._connection.on_commit(_Added(map(_snapshot, operations)))


@contextmanager
def atomic(
    client: Client[Any], service: str, *, using: str = DEFAULT_DB_ALIAS, **options: Unpack[CommitOptions]
) -> Iterator[Submission]:
    """Like Django's `atomic(durable=True)`, but the operations that the block adds commit atomically with it.

    `service` is the name of the agent that serves the database `using`. A block without operations commits by itself,
    unless it has `idempotency_key` or `locks`, which need at least one.

    The work may have committed after `OutcomeUnknown`, `LocalCommitLost` or an interruption, and has committed if an
    `on_commit` hook raises. Any other exception, including `Replayed`, means that it is rolled back.
    """
    check_options(options, CommitOptions)
    connection = connections[using]
    if not isinstance(client, Client):
        raise UsageError("Django's transactions are synchronous, so atomic needs a Client")
    if connection.in_atomic_block or not connection.get_autocommit():
        raise UsageError(
            "only the outermost transaction can decide: leave Django's atomic(), use non_atomic_requests with "
            "ATOMIC_REQUESTS, and use TransactionTestCase in tests"
        )
    submission = Submission(using)
    with ExitStack() as outermost:
        outermost.enter_context(transaction.atomic(using, durable=True))
        local = _DecidingBlock(connection, outermost)
        try:
            yield submission
        finally:
            submission._open = False
        operations = [op for hook in connection.run_on_commit if isinstance(hook[1], _Added) for op in hook[1]]
        if not operations and not options.keys() & {"idempotency_key", "locks"}:
            return
        try:
            submission.transaction = block(commit_local(client._protocol, local, service, operations, options))
        except OutcomeUnknown:
            if local.committed:
                local.run_hooks()
            raise
        local.run_hooks()


class _DecidingBlock:
    def __init__(self, connection: BaseDatabaseWrapper, outermost: ExitStack):
        self._connection, self._outermost = connection, outermost
        self._hooks: list[Any] = []
        self.committed = False
        if connection.vendor == "mysql":  # the mark requires it, as proof that no deadlock has rolled the block back
            with connection.cursor() as cursor:
                cursor.execute("SAVEPOINT assent_begun")

    async def flush(self) -> None:
        if self._connection.needs_rollback:
            raise UsageError("the block is rolled back, because it ignored an error or called set_rollback(True)")

    async def execute(self, statement: str) -> None:
        with self._connection.cursor() as cursor:
            cursor.execute(statement)

    async def commit(self) -> None:
        # The hooks run later, because the other services keep their locks until the commit is requested.
        self._hooks, self._connection.run_on_commit = self._connection.run_on_commit, []
        self._outermost.close()
        self.committed = True

    async def rollback(self) -> None:
        if self._connection.in_atomic_block:
            self._connection.set_rollback(True)
        self._outermost.close()

    def run_hooks(self) -> None:
        self._connection.run_on_commit = self._hooks
        self._connection.run_and_clear_commit_hooks()
