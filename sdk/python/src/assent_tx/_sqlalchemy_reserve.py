"""Reserving first, for SQLAlchemy's sessions.

A session cannot abandon its wait for the pool. So the SDK takes the connection, and lends it to one transaction.
"""

from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    ExitStack,
    asynccontextmanager,
    contextmanager,
)
from typing import Any, Unpack

from sqlalchemy import Connection, Engine, QueuePool, event
from sqlalchemy.orm import Session

from ._checkout import Wait, in_task, in_thread
from ._client import AsyncClient, Client
from ._errors import UsageError
from ._io import Coro
from ._local_commit import CommitOptions
from ._model import Operation, Transaction
from ._recorder import AsyncRecorder, Recorder
from ._reserve_first import ENDED, NOT_ENTERED, EntryCheck
from ._sqlalchemy_commit import (
    MISMATCH,
    AnyAsyncSession,
    AnySession,
    DecidingSession,
    added_to,
    reserved,
    sync_session,
    unscoped,
)


def reserve_first(
    client: Client[Any],
    session: AnySession,
    service: str,
    operations: Iterable[Operation],
    *,
    bind_arguments: dict[str, Any] | None = None,
    **options: Unpack[CommitOptions],
) -> AbstractContextManager[Transaction]:
    """Submit the operations, and only then begin the session's transaction. Both commit when the block ends.

    The session must have no open transaction. It takes its connection once the other services are ready, so after a
    refusal or a duplicate the block does not run. The block gets the transaction with the operations' results. It
    must write something, and must not add operations, commit or roll back. An exception cancels the operations.

    `idle_timeout` covers the block and the wait for a connection, which raises `Aborted` with `NO_CONNECTION` after
    three quarters of it. The other arguments and errors are those of `commit`.
    """
    check = EntryCheck(lambda: _reject_next_commit(unscoped(session)))

    @contextmanager
    def block() -> Iterator[Transaction]:
        check.entered = True
        if not isinstance(client, Client):
            raise UsageError(MISMATCH)
        local = _ReservingSession(client, unscoped(session), bind_arguments)
        with client._reserve_first(local, service, options).blocking(operations) as transaction:
            yield transaction

    return block()


def async_reserve_first(
    client: AsyncClient[Any],
    session: AnyAsyncSession,
    service: str,
    operations: Iterable[Operation],
    *,
    bind_arguments: dict[str, Any] | None = None,
    **options: Unpack[CommitOptions],
) -> AbstractAsyncContextManager[Transaction]:
    """Like `reserve_first`, for asyncio."""
    check = EntryCheck(lambda: _reject_next_commit(sync_session(session)))

    @asynccontextmanager
    async def block() -> AsyncIterator[Transaction]:
        check.entered = True
        if not isinstance(client, AsyncClient):
            raise UsageError(MISMATCH)
        local = _ReservingSession(client, sync_session(session), bind_arguments)
        async with client._reserve_first(local, service, options).awaiting(operations) as transaction:
            yield transaction

    return block()


def _reject_next_commit(session: Session) -> None:
    def reject(_: Session) -> None:
        raise UsageError(NOT_ENTERED)

    event.listen(session, "before_commit", reject, once=True)


def _is_autocommit(connection: Connection) -> bool:
    driver: Any = connection.connection.dbapi_connection
    return (driver.get_autocommit() if hasattr(driver, "get_autocommit") else getattr(driver, "autocommit", 0)) is True


class _ReservingSession(DecidingSession):
    def __init__(self, client: Client[Any] | AsyncClient[Any], session: Session, bind_arguments: dict[str, Any] | None):
        super().__init__(session, bind_arguments, (), None, is_async=isinstance(client, AsyncClient))
        self._bind: Engine | Connection = self._bind_arguments.get("bind") or session.get_bind(**self._bind_arguments)
        has_joined = isinstance(self._bind, Connection) and self._bind.in_transaction()
        if session.in_transaction() or (has_joined and not isinstance(client, Recorder | AsyncRecorder)):
            raise UsageError(
                "reserve_first cannot run inside a transaction, and any query or add() begins one, as does reading "
                "an expired object: end it with session.rollback() or session.commit(), or use commit instead"
            )
        self._guards, self._lent = ExitStack(), ExitStack()
        self._has_begun = self._tried_to_commit = False

    def has_connection(self) -> bool:
        return isinstance(self._bind, Connection)

    async def begin(self, wait: Wait | None) -> None:
        if isinstance(self._bind, Connection):
            self._connection = self._bind
        else:
            self._connection = await self._connect(self._bind, wait)
            self._lent.callback(self._connection.close)
        await self.run(self._begin)

    async def _connect(self, engine: Engine, wait: Wait | None) -> Connection:
        if wait and self._is_async:
            return await in_task(self.run(engine.connect), lambda late: self.run(late.close), wait)
        if wait and isinstance(engine.pool, QueuePool):  # the other pools have no limit to wait for
            return await in_thread(engine.connect, Connection.close, wait)
        return await self.run(engine.connect)

    def _begin(self) -> None:
        session = self._session
        session.begin()
        self._has_begun = True
        self._bind_arguments = {"bind": self._connection}
        session.connection(dict(self._bind_arguments))  # the session now uses it in place of its engine
        if _is_autocommit(self._connection):
            raise UsageError("reserve_first needs a transaction, so the isolation level cannot be AUTOCOMMIT")
        self._outermost = self._connection.get_transaction()
        self.added = reserved[session] = added_to(self._connection)
        self._guards.callback(reserved.pop, session)
        event.listen(session, "before_commit", self._reject_commit)
        self._guards.callback(event.remove, session, "before_commit", self._reject_commit)

    def _reject_commit(self, session: Session) -> None:
        """Also covers a transaction that follows a rollback, whose rows would be stored without the operations."""
        if not session.in_nested_transaction():
            self._tried_to_commit = True
            raise UsageError("reserve_first commits when its block ends: call session.flush() instead of commit()")

    async def commit(self, prepare: Callable[[], Coro[None]], *, rehearsal: bool) -> None:
        self._guards.close()
        is_open = self._session.in_transaction() and self._session.is_active
        if self._tried_to_commit or not (is_open and self._outermost and self._outermost.is_active):
            raise UsageError(ENDED)
        await super().commit(prepare, rehearsal=rehearsal)
        await self.run(self._lent.close)

    async def rollback(self) -> None:
        self._guards.close()
        try:
            if self._has_begun:
                await super().rollback()
        finally:
            await self.run(self._lent.close)
