"""Reserving first, for SQLAlchemy's sessions.

A session cannot abandon its wait for the pool. So the SDK takes the connection, and lends it to one transaction.
The session gets it at its first use, as it would from the pool, so the block can still choose execution options.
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

from sqlalchemy import Connection, Engine, QueuePool, RootTransaction, event
from sqlalchemy.orm import Session

from ._added import Added
from ._checkout import Wait, in_task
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
    deciding_bind,
    reserved,
    set_added,
    sync_session,
    unscoped,
)
from ._sqlalchemy_pool import connect
from ._traces import Traces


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


def _reject_autocommit(connection: Connection) -> None:
    driver: Any = connection.connection.dbapi_connection
    if (driver.get_autocommit() if hasattr(driver, "get_autocommit") else getattr(driver, "autocommit", 0)) is True:
        raise UsageError("reserve_first needs a transaction, so the isolation level cannot be AUTOCOMMIT")


class _ReservingSession(DecidingSession):
    def __init__(self, client: Client[Any] | AsyncClient[Any], session: Session, bind_arguments: dict[str, Any] | None):
        super().__init__(client, session, bind_arguments, (), None)
        self._bind = deciding_bind(session, bind_arguments)
        has_joined = isinstance(self._bind, Connection) and self._bind.in_transaction()
        if session.in_transaction() or (has_joined and not isinstance(client, Recorder | AsyncRecorder)):
            raise UsageError(
                "reserve_first cannot run inside a transaction, and any query or add() begins one, as does reading "
                "an expired object: end it with session.rollback() or session.commit(), or use commit instead"
            )
        self._guards, self._lent = ExitStack(), ExitStack()
        self._has_begun = self._tried_to_commit = False
        self._outermost: RootTransaction | None = None  # set once the session has the connection
        self._first_statement: str | None = None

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
            return await connect(engine, wait)
        return await self.run(engine.connect)

    def _begin(self) -> None:
        session = self._session
        self._transaction = session.begin()
        self._has_begun = True
        self._bind_arguments = {"bind": self._connection}
        # It only rejects additions, so it needs no traces.
        self.added = reserved[session] = Added(self._connection.dialect.name, Traces())
        self._guards.callback(reserved.pop, session)
        event.listen(session, "before_commit", self._reject_commit)
        self._guards.callback(event.remove, session, "before_commit", self._reject_commit)
        self._lend_at_first_use()
        if isinstance(self._bind, Connection):  # the block may use that connection without the session
            session.connection({"bind": self._bind})
        _reject_autocommit(self._connection)

    def _lend_at_first_use(self) -> None:
        transaction: Any = self._transaction
        connection_for_bind = transaction._connection_for_bind  # savepoints and flushes also end up here

        def lend(bind: Engine | Connection, execution_options: object) -> Any:
            if bind not in (self._bind, self._connection):
                return connection_for_bind(bind, execution_options)
            del transaction._connection_for_bind
            connection = connection_for_bind(self._connection, execution_options)
            self._start()
            return connection

        transaction._connection_for_bind = lend

    def _start(self) -> None:
        self._outermost = self._connection.get_transaction()
        set_added(self._connection, self.added)
        _reject_autocommit(self._connection)
        if self._first_statement:
            self.execute(self._first_statement)

    def start_with(self, statement: str) -> None:
        self._first_statement = statement
        if self._outermost:
            self.execute(statement)

    def _reject_commit(self, session: Session) -> None:
        """Also covers a transaction that follows a rollback, whose rows would be stored without the operations."""
        if not session.in_nested_transaction():
            self._tried_to_commit = True
            raise UsageError("reserve_first commits when its block ends: call session.flush() instead of commit()")

    async def commit(self, prepare: Callable[[], Coro[None]], *, rehearsal: bool) -> None:
        self._guards.close()
        is_open = self._session.in_transaction() and self._session.is_active
        has_ended = not self._transaction.is_active or (self._outermost and not self._outermost.is_active)
        if self._tried_to_commit or has_ended or not is_open:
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
