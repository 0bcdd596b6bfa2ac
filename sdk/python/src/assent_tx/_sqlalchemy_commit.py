"""Local commits for SQLAlchemy's sessions."""

from collections.abc import Callable, Iterable
from typing import Any, Unpack

from sqlalchemy import Connection
from sqlalchemy.ext.asyncio import AsyncSession, async_scoped_session
from sqlalchemy.orm import Session, scoped_session
from sqlalchemy.util import greenlet_spawn

from ._client import AsyncClient, Client
from ._errors import UsageError
from ._io import block
from ._local_commit import CommitOptions, commit_local
from ._model import Operation, Transaction

_MISMATCH = "use commit with a Client and a Session, and async_commit with an AsyncClient and an AsyncSession"


def commit(
    client: Client[Any],
    session: Session | scoped_session[Any],
    service: str,
    operations: Iterable[Operation],
    *,
    bind_arguments: dict[str, Any] | None = None,
    **options: Unpack[CommitOptions],
) -> Transaction:
    """Commit the session and the operations atomically. Call it in place of `session.commit()`.

    `service` is the name of the agent that serves the session's database. If the session has several binds,
    `bind_arguments` selects that database, as in `Session.connection`. The other binds are not included.
    On MySQL and MariaDB, the session must run `SAVEPOINT assent_begun` before its first write.

    The work may have committed after `OutcomeUnknown`, `LocalCommitLost` or an interruption. Any other exception,
    including `Replayed`, means that it is rolled back. It is never retried.
    """
    current = session() if isinstance(session, scoped_session) else session
    if not isinstance(client, Client) or not isinstance(current, Session):
        raise UsageError(_MISMATCH)
    local = _DecidingSession(current, bind_arguments, is_async=False)
    return block(commit_local(client._protocol, local, service, operations, options))


async def async_commit(
    client: AsyncClient[Any],
    session: AsyncSession | async_scoped_session[Any],
    service: str,
    operations: Iterable[Operation],
    *,
    bind_arguments: dict[str, Any] | None = None,
    **options: Unpack[CommitOptions],
) -> Transaction:
    """Like `commit`, for asyncio."""
    current = session() if isinstance(session, async_scoped_session) else session
    if not isinstance(client, AsyncClient) or not isinstance(current, AsyncSession):
        raise UsageError(_MISMATCH)
    local = _DecidingSession(current.sync_session, bind_arguments, is_async=True)
    return await commit_local(client._protocol, local, service, operations, options)


class _DecidingSession:
    _connection: Connection  # set by flush

    def __init__(self, session: Session, bind_arguments: dict[str, Any] | None, *, is_async: bool):
        self._session, self._bind_arguments, self._is_async = session, dict(bind_arguments or {}), is_async

    async def _run(self, function: Callable[[], object]) -> None:
        if self._is_async:
            await greenlet_spawn(function)
        else:
            function()

    async def flush(self) -> None:
        def run() -> None:
            if self._session.in_nested_transaction():
                raise UsageError("a savepoint cannot decide: leave begin_nested() before you commit")
            if not self._session.in_transaction():  # the operations would commit without the work that they belong to
                raise UsageError("the session has no open transaction: after a failed commit, repeat its work too")
            self._session.flush()
            self._connection = self._session.connection(self._bind_arguments)

        await self._run(run)

    async def execute(self, statement: str) -> None:
        await self._run(lambda: self._connection.exec_driver_sql(statement).close())

    async def commit(self) -> None:
        def run() -> None:
            outermost = self._connection.get_transaction()
            self._session.commit()
            if outermost and outermost.is_active:  # SQLAlchemy has no public way to find this out earlier
                outermost.rollback()
                raise UsageError("the session cannot decide, because it has joined the transaction of its connection")

        await self._run(run)

    async def rollback(self) -> None:
        def run() -> None:
            try:
                self._session.rollback()
            except Exception:  # as after a listener's exception in commit()
                self._session.close()

        await self._run(run)
