"""Adapters for SQLAlchemy. They are tested with the drivers psycopg and asyncpg."""

import asyncio
import functools
from collections.abc import Callable
from contextlib import suppress
from inspect import iscoroutinefunction
from typing import Any, TypeVar

from sqlalchemy import Connection, Engine, QueuePool, TextClause, event, inspect, text
from sqlalchemy.engine.interfaces import IsolationLevel
from sqlalchemy.ext.asyncio import AsyncEngine, AsyncSession
from sqlalchemy.orm import Session, SessionTransaction, SessionTransactionOrigin
from sqlalchemy.util import greenlet_spawn

from ._admission import admission_for
from ._database import DB, EARLY_HOOKS, Database, Hook, Local, SwallowedError, WorkEnded, check_open, is_standby
from ._errors import UsageError
from ._io import spawn, watch_forks

__all__ = ["AsyncSQLAlchemy", "SQLAlchemy"]

T = TypeVar("T")

_MAX_FLUSHES = 100


@functools.cache
def _select(function: str, count: int) -> TextClause:
    return text(f"SELECT assent_v1.{function}({', '.join(f':p{i}' for i in range(count))})")


def _call(connection: Connection, function: str, *arguments: str | None) -> str:
    try:
        reply: str = connection.scalar(_select(function, len(arguments)), {f"p{i}": a for i, a in enumerate(arguments)})
    except Exception as error:
        if is_standby(error):
            connection.invalidate()
        raise
    return reply


def _reject_early_hooks(session: Session) -> None:
    if session.dispatch.after_commit and not session.in_nested_transaction():
        raise UsageError(f"call flush() instead of commit(): {EARLY_HOOKS}")


def _check_attach(session: "_BranchSession", instance: object) -> None:
    session.check_usable()
    # After a retry, it would look as if its INSERT or UPDATE had been stored.
    if inspect(instance, raiseerr=True).has_identity:
        raise UsageError(
            f"this {type(instance).__name__} belongs to another session, or to an attempt that was rolled back: "
            "create or load it inside the function, or use merge()"
        )


def _note_rollback(session: "_BranchSession", transaction: SessionTransaction) -> None:
    # A block that the user began may roll back, because it holds only its own work.
    session.discarded |= transaction.origin is SessionTransactionOrigin.AUTOBEGIN


class _BranchSession(Session):
    """Precedes the user's class, and keeps its work from being lost silently."""

    discarded = False
    flushed = False  # for the last time, so later work would be lost
    coroutines: list[Any]  # those that its AsyncSession has returned

    def check_usable(self) -> None:
        if self.flushed:
            raise UsageError("the session was used after its function had returned")

    def get_bind(self, *_: Any, **__: Any) -> Engine | Connection:
        self.check_usable()
        assert self.bind
        return self.bind  # work that is routed to another connection would never commit

    def rollback(self) -> None:
        self.discarded |= self.in_transaction()
        super().rollback()

    def close(self) -> None:
        self.discarded |= self.in_transaction()
        super().close()

    def reset(self) -> None:
        self.discarded |= self.in_transaction()
        super().reset()

    def invalidate(self) -> None:
        self.discarded |= self.in_transaction()
        super().invalidate()


def _tracked(name: str) -> Callable[..., Any]:
    def method(self: Any, *args: Any, **kwargs: Any) -> Any:
        coroutine = getattr(AsyncSession, name)(self, *args, **kwargs)
        self.sync_session.coroutines.append(coroutine)
        return coroutine

    return method


# Records its coroutines, because a branch would otherwise commit without a statement that lacks its await.
_AsyncBranchSession: type[AsyncSession] = type(
    "AsyncSession",
    (AsyncSession,),
    {name: _tracked(name) for name, member in vars(AsyncSession).items() if iscoroutinefunction(member)},
)


class _Adapter(Database[DB]):
    """Both adapters use SQLAlchemy's synchronous API. The asynchronous one calls it in a greenlet."""

    def __init__(self, engine: Engine, service: str | None, isolation: IsolationLevel, session_class: type[Session]):
        if engine.dialect.name != "postgresql":
            raise UsageError(f"the database must be PostgreSQL, not {engine.dialect.name}")
        if isolation == "AUTOCOMMIT":
            raise UsageError("a branch needs a local transaction, so its isolation level cannot be AUTOCOMMIT")
        self.service, self._engine = service, engine
        overflow = getattr(engine.pool, "_max_overflow", 0)
        limited = isinstance(engine.pool, QueuePool) and engine.pool.size() > 0 and overflow >= 0
        self.pool_size = engine.pool.size() + overflow if limited and isinstance(engine.pool, QueuePool) else None
        self.admission = admission_for(engine.pool, self.pool_size) if self.pool_size else None
        # These share the engine's pool. Their listeners, and those of the subclass, affect no other code.
        self._autocommit = engine.execution_options(isolation_level="AUTOCOMMIT")
        self._transactional = engine.execution_options(isolation_level=isolation)
        self._session_class: type[_BranchSession] = type(session_class.__name__, (_BranchSession, session_class), {})
        self._working: dict[Connection, Any] = {}  # the driver's connection of each that the user's code holds
        event.listen(self._session_class, "before_commit", _reject_early_hooks)
        event.listen(self._session_class, "before_attach", _check_attach)
        event.listen(self._session_class, "after_soft_rollback", _note_rollback)
        event.listen(self._transactional, "before_cursor_execute", self._guard)
        watch_forks(self)

    def after_fork(self) -> None:
        self._engine.dispose(close=False)

    def _guard(self, connection: Connection, *_: Any) -> None:
        if driver := self._working.get(connection):
            check_open(driver)

    async def _run(self, function: Callable[[], T]) -> T:
        return await greenlet_spawn(function) if self.is_async else function()

    def _handle(self, session: Session) -> DB:
        raise NotImplementedError

    async def begin(self) -> Local[DB]:
        return _Local(self, await self._run(self._transactional.connect))

    async def call(self, function: str, *arguments: str) -> str:
        def run() -> str:
            with self._autocommit.connect() as connection:
                return _call(connection, function, *arguments)

        return await self._run(run)

    async def execute(self, statement: str) -> None:
        def run() -> None:
            with self._autocommit.connect() as connection:
                connection.exec_driver_sql(statement).close()

        await self._run(run)


class _Local(Local[DB]):
    def __init__(self, adapter: _Adapter[DB], connection: Connection):
        self._adapter, self._connection, self._run = adapter, connection, adapter._run
        # With a savepoint, the user's commit() does not end the local transaction.
        self._session = adapter._session_class(
            connection, join_transaction_mode="create_savepoint", expire_on_commit=False, close_resets_only=False
        )
        self._session.coroutines = []

    async def call(self, function: str, argument: str | None) -> str:
        return await self._run(lambda: _call(self._connection, function, argument))

    def start_work(self) -> DB:
        self._adapter._working[self._connection] = self._connection.connection.driver_connection
        return self._adapter._handle(self._session)

    async def end_work(self) -> list[Hook]:
        session = self._session

        def flush() -> None:
            for coroutine in session.coroutines:
                if coroutine.cr_frame:
                    raise UsageError(f"{coroutine.__qualname__}() was not awaited, so the work is rolled back")
            if not session.is_active:
                raise SwallowedError
            if session.discarded:
                raise WorkEnded("rollback() or close() discarded the session's work: raise, or use begin_nested()")
            for listener in list(session.dispatch.before_commit):
                if listener is not _reject_early_hooks:
                    listener(session)
            for _ in range(_MAX_FLUSHES):  # as in commit(), because a flush hook may make further changes
                session.flush()
                if not (session.new or session.dirty or session.deleted):
                    session.flushed = True
                    return
            raise UsageError(f"a flush hook still changes the session after {_MAX_FLUSHES} flushes")

        await self._run(flush)
        del self._adapter._working[self._connection]
        hooks = [functools.partial(listener, session) for listener in session.dispatch.after_commit]
        return [functools.partial(self._run, hook) if self._adapter.is_async else hook for hook in hooks]

    async def prepare(self, statement: str) -> None:
        def run() -> None:
            self._connection.exec_driver_sql(statement)
            if self._connection.dialect.driver != "psycopg":  # the others send a ROLLBACK, which would log a warning
                self._connection.exec_driver_sql("BEGIN")

        await self._run(run)

    async def commit(self) -> None:
        await self._run(self._connection.commit)

    async def close(self) -> None:
        def run() -> None:
            self._adapter._working.pop(self._connection, None)
            try:
                self._connection.close()  # first, because the session's savepoint may no longer exist
            except Exception:
                with suppress(Exception):
                    self._connection.invalidate()
                    self._connection.close()
            self._session.close()  # leaves the objects readable, which a rollback would not

        if self._adapter.is_async:
            await asyncio.shield(spawn(self._run(run)))
        else:
            run()


class SQLAlchemy(_Adapter[Session]):
    """Gives each branch a `Session` on a connection from the engine's pool.

    `service` is needed for own branches: it is the name of the agent that serves this database. Pass your own
    `session_class` if it has methods or event listeners that the work needs.
    """

    def __init__(
        self,
        engine: Engine,
        *,
        service: str | None = None,
        isolation_level: IsolationLevel = "READ COMMITTED",
        session_class: type[Session] = Session,
    ):
        if not isinstance(engine, Engine):
            raise UsageError("SQLAlchemy needs an Engine: use AsyncSQLAlchemy for an AsyncEngine")
        super().__init__(engine, service, isolation_level, session_class)

    def _handle(self, session: Session) -> Session:
        return session


class AsyncSQLAlchemy(_Adapter[AsyncSession]):
    """Like `SQLAlchemy`, with an `AsyncSession`."""

    is_async = True

    def __init__(
        self,
        engine: AsyncEngine,
        *,
        service: str | None = None,
        isolation_level: IsolationLevel = "READ COMMITTED",
        sync_session_class: type[Session] = Session,
    ):
        if not isinstance(engine, AsyncEngine):
            raise UsageError("AsyncSQLAlchemy needs an AsyncEngine: use SQLAlchemy for an Engine")
        super().__init__(engine.sync_engine, service, isolation_level, sync_session_class)

    def _handle(self, session: Session) -> AsyncSession:
        existing: Any = lambda **_: session  # noqa: E731
        return _AsyncBranchSession(sync_session_class=existing)
