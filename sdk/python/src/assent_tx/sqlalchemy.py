"""Adapters for SQLAlchemy. They are tested with the drivers psycopg, psycopg2 and asyncpg."""

import asyncio
import copy
import functools
from collections.abc import Callable
from contextlib import suppress
from inspect import getmembers_static, iscoroutinefunction
from typing import Any, Self, TypeVar

from sqlalchemy import Connection, Engine, QueuePool, TextClause, __version__, event, inspect, text
from sqlalchemy.engine.interfaces import ExceptionContext, IsolationLevel
from sqlalchemy.ext.asyncio import AsyncEngine, AsyncSession, async_sessionmaker
from sqlalchemy.orm import Session, SessionTransaction, SessionTransactionOrigin, sessionmaker
from sqlalchemy.util import await_only, greenlet_spawn

from ._admission import admission_for
from ._checkout import Wait, in_task, in_thread
from ._database import DB, EARLY_HOOKS, Database, Hook, Local, SwallowedError, WorkEnded, check_open, is_standby
from ._errors import UsageError
from ._io import spawn, watch_forks
from ._schema import SUPPORTED
from ._sqlalchemy_commit import add, async_add, async_commit, commit, flush_all
from ._sqlalchemy_pool import DedicatedPool
from ._sqlalchemy_reserve import async_reserve_first, reserve_first
from ._stop import finish_cancellation

__all__ = [
    "AsyncSQLAlchemy",
    "SQLAlchemy",
    "add",
    "async_add",
    "async_commit",
    "async_reserve_first",
    "commit",
    "reserve_first",
]

T = TypeVar("T")

_CANCEL_WAIT = 5.0
# These versions may return a branch's connection to the pool without autocommit, so later writes would be lost.
_FORGETS_AUTOCOMMIT = __version__ in {f"2.0.{patch}" for patch in range(22)}
_OTHER_BIND = (
    "the session routes this statement to another bind, which is outside the branch: "
    "make that database a participant, or read it through a session of its own"
)


@functools.cache
def _select(function: str, count: int) -> TextClause:
    return text(f"SELECT assent_v1.{function}({', '.join(f':p{i}' for i in range(count))})")


_ENTER_OWN = text("SELECT current_setting('transaction_isolation'), assent_v1.enter_own(:p0)")


def _call(connection: Connection, function: str, *arguments: str | None) -> str:
    return _query(connection, _select(function, len(arguments)), *arguments)


def _query(connection: Connection, statement: TextClause, *arguments: str | None) -> str:
    try:
        reply: str = connection.scalar(statement, {f"p{i}": a for i, a in enumerate(arguments)})
    except Exception as error:
        if is_standby(error):
            connection.invalidate()
        raise
    return reply


_working: dict[Connection, "_Local[Any]"] = {}  # those that the user's code holds


def _guard(connection: Connection, *_: Any) -> None:
    if local := _working.get(connection):
        local.start_statement()


def _end_statement(connection: Connection | None, *_: Any) -> None:
    if connection and (local := _working.get(connection)):
        local.executing.discard(asyncio.current_task())


def _fail_statement(context: ExceptionContext) -> None:
    _end_statement(context.connection)
    local = _working.get(context.connection) if context.connection else None
    if local and isinstance(context.original_exception, asyncio.CancelledError):
        await_only(finish_cancellation(local.driver))  # SQLAlchemy is about to drop the connection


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


def _check_connection(session: Session, _: SessionTransaction, connection: Connection) -> None:
    if connection is not session.bind:  # Session.connection() can bypass get_bind
        raise UsageError(_OTHER_BIND)


def _same_target(bind: object, engine: Engine) -> bool:
    """Whether a bind is the engine, or a copy without options such as schema_translate_map that redirect statements."""
    if bind is engine:
        return True
    if not isinstance(bind, Engine) or bind.pool is not engine.pool:
        return False
    ignored = dict.fromkeys(("isolation_level", "logging_token"))
    return {**bind.get_execution_options(), **ignored} == {**engine.get_execution_options(), **ignored}


def _note_rollback(session: "_BranchSession", transaction: SessionTransaction) -> None:
    # A block that the user began may roll back, because it holds only its own work.
    session.discarded |= transaction.origin is SessionTransactionOrigin.AUTOBEGIN


class _BranchSession(Session):
    """Precedes the user's class, and keeps its work from being lost silently."""

    discarded = False
    flushed = False  # for the last time, so later work would be lost
    coroutines: list[Any]  # those that its AsyncSession has returned
    branch_engine: Engine
    ignores_binds = False

    def check_usable(self) -> None:
        if self.flushed:
            raise UsageError("the session was used after its function had returned")

    def get_bind(self, *args: Any, **kwargs: Any) -> Engine | Connection:
        self.check_usable()
        assert self.bind
        if not self.ignores_binds and not self._routes_to_branch(args, kwargs):
            # A read for a replica must see the branch's writes, so route it again as a write. This flag is how
            # SQLAlchemy's manual has get_bind recognize one.
            flushing, self._flushing = self._flushing, True
            try:
                if not self._routes_to_branch(args, kwargs):
                    raise UsageError(_OTHER_BIND)
            finally:
                self._flushing = flushing
        return self.bind

    def _routes_to_branch(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> bool:
        bind = super().get_bind(*args, **kwargs)
        return bind is self.bind or _same_target(bind, self.branch_engine)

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


def _tracking(session_class: type[AsyncSession]) -> type[AsyncSession]:
    """Return a subclass that records its coroutines, so that no branch commits without a statement's await."""

    def tracked(name: str) -> Callable[..., Any]:
        def method(self: Any, *args: Any, **kwargs: Any) -> Any:
            coroutine = getattr(session_class, name)(self, *args, **kwargs)
            self.sync_session.coroutines.append(coroutine)
            return coroutine

        return method

    members = getmembers_static(session_class, iscoroutinefunction)
    return type(session_class.__name__, (session_class,), {name: tracked(name) for name, _ in members})


def _unpack(factory: Any, options: dict[str, Any]) -> tuple[type[Session], dict[str, Any]]:
    """Return the class and the arguments of a branch's session. A sessionmaker's listeners are on its class."""
    if isinstance(factory, sessionmaker):
        factory, options = factory.class_, factory.kw | options
    if options.get("twophase"):
        raise UsageError("the SDK prepares each branch itself: remove twophase=True from the sessionmaker")
    # With a savepoint, the user's commit() does not end the local transaction.
    options = options | {"join_transaction_mode": "create_savepoint", "expire_on_commit": False, "autobegin": True}
    if hasattr(Session, "reset"):  # both were added in SQLAlchemy 2.0.22
        options["close_resets_only"] = False
    options.pop("bind", None)
    return factory, options


class _Adapter(Database[DB]):
    """Both adapters use SQLAlchemy's synchronous API. The asynchronous one calls it in a greenlet."""

    _ignores_default_isolation: bool

    def __init__(
        self, engine: Engine, service: str | None, isolation: IsolationLevel, factory: Any, options: dict[str, Any]
    ):
        if engine.dialect.name != "postgresql":
            raise UsageError(f"the database must be PostgreSQL, not {engine.dialect.name}: {SUPPORTED}")
        if isolation == "AUTOCOMMIT":
            raise UsageError("a branch needs a local transaction, so its isolation level cannot be AUTOCOMMIT")
        self.service, self._engine, self._isolation = service, engine, isolation
        self._pool: DedicatedPool | None = None
        session_class, self._session_options = _unpack(factory, options)
        overflow = getattr(engine.pool, "_max_overflow", 0)
        limited = isinstance(engine.pool, QueuePool) and engine.pool.size() > 0 and overflow >= 0
        self.pool_size = engine.pool.size() + overflow if limited and isinstance(engine.pool, QueuePool) else None
        self.admission = admission_for(engine.pool, self.pool_size) if self.pool_size else None
        # The listeners of this subclass affect no other code.
        self._session_class: type[_BranchSession] = type(session_class.__name__, (_BranchSession, session_class), {})
        self._session_class.branch_engine = engine
        event.listen(self._session_class, "before_commit", _reject_early_hooks)
        event.listen(self._session_class, "before_attach", _check_attach)
        event.listen(self._session_class, "after_begin", _check_connection)
        event.listen(self._session_class, "after_soft_rollback", _note_rollback)
        event.listen(engine, "before_cursor_execute", _guard)
        if self.is_async:
            event.listen(engine, "after_cursor_execute", _end_statement)
            event.listen(engine, "handle_error", _fail_statement)
        watch_forks(self)

    def after_fork(self) -> None:
        self._engine.dispose(close=False)

    async def _run(self, function: Callable[[], T]) -> T:
        return await greenlet_spawn(function) if self.is_async else function()

    def _handle(self, session: Session) -> DB:
        raise NotImplementedError

    def dedicated(self) -> Self:
        adapter = copy.copy(self)
        adapter._pool = DedicatedPool(self._engine)
        watch_forks(adapter)
        return adapter

    async def close(self) -> None:
        if self._pool:
            await self._run(self._pool.close)

    def _connect(self) -> Connection:
        return Connection(self._engine, self._pool.connect()) if self._pool else self._engine.connect()

    def _connect_branch(self) -> Connection:
        connection = self._connect()
        if _FORGETS_AUTOCOMMIT and not self._pool and connection.connection.autocommit:
            connection.close()
            raise UsageError("own branches on an engine with AUTOCOMMIT need SQLAlchemy 2.0.22 or later")
        default = None if self._ignores_default_isolation else connection.default_isolation_level
        usual = connection.get_execution_options().get("isolation_level") or default or ""
        stricter = usual.upper().replace("_", " ") in ("REPEATABLE READ", "SERIALIZABLE")
        level: Any = usual if stricter and self._isolation == "READ COMMITTED" else self._isolation
        return connection.execution_options(isolation_level=level)

    async def begin(self, wait: Wait | None = None) -> Local[DB]:
        pool: Any = self._engine.pool
        if wait and self.pool_size and self.is_async:  # other tasks may run between a check and the checkout
            connection = await in_task(self._run(self._connect_branch), lambda late: self._run(late.close), wait)
        elif wait and self.pool_size and pool.checkedout() >= self.pool_size:
            connection = await in_thread(self._connect_branch, Connection.close, wait)
        else:
            connection = await self._run(self._connect_branch)
        return _Local(self, connection)

    async def call(self, function: str, *arguments: str) -> str:
        def run() -> str:
            with self._connect().execution_options(isolation_level="AUTOCOMMIT") as connection:
                return _call(connection, function, *arguments)

        return await self._run(run)

    async def execute(self, statement: str) -> None:
        def run() -> None:
            with self._connect().execution_options(isolation_level="AUTOCOMMIT") as connection:
                connection.exec_driver_sql(statement).close()

        await self._run(run)


class _Local(Local[DB]):
    def __init__(self, adapter: _Adapter[DB], connection: Connection):
        self._adapter, self._connection, self._run = adapter, connection, adapter._run
        self._session = adapter._session_class(connection, **adapter._session_options)
        self._session.coroutines = []
        self.driver = connection.connection.driver_connection
        self.executing: set[Any] = set()  # the tasks whose statements are in progress
        self._check: Hook | None = None

    async def call(self, function: str, argument: str | None) -> str:
        return await self._run(lambda: _call(self._connection, function, argument))

    async def enter_own(self, ticket: str) -> str:
        return await self._run(lambda: _query(self._connection, _ENTER_OWN, ticket))

    def start_work(self, check: Hook | None = None) -> DB:
        _working[self._connection] = self
        self._check = check
        return self._adapter._handle(self._session)

    def start_statement(self) -> None:
        check_open(self.driver, self._check)
        if self._adapter.is_async:
            self.executing.add(asyncio.current_task())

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
            flush_all(session)
            session.flushed = True

        await self._run(flush)
        del _working[self._connection]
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
            _working.pop(self._connection, None)
            try:
                self._connection.close()  # first, because the session's savepoint may no longer exist
            except Exception:
                with suppress(Exception):
                    self._connection.invalidate()
                    self._connection.close()
            self._session.close()  # leaves the objects readable, which a rollback would not
            self._session.flushed = True

        async def run_async(caller: object) -> None:
            # The rollback would wait for the statement of a task that the work has left behind, as gather() does.
            if others := self.executing - {caller}:
                for task in others:
                    task.cancel()
                await asyncio.wait(others, timeout=_CANCEL_WAIT)
            await self._run(run)

        if self._adapter.is_async:
            await asyncio.shield(spawn(run_async(asyncio.current_task())))
        else:
            run()


class SQLAlchemy(_Adapter[Session]):
    """Gives each branch a `Session` on a connection from the engine's pool.

    Pass your `sessionmaker` in place of the engine, so that its class, options and event listeners apply. `service` is
    needed for own branches: it is the name of the agent that serves this database. The default `isolation_level`
    yields to a stricter one of the engine or the server. With `ignore_default_isolation`, it yields only to one in the
    engine's `execution_options`. With `ignore_binds`, a statement that the session routes to another bind runs in the
    branch instead of raising `UsageError`.
    """

    def __init__(
        self,
        engine: Engine | sessionmaker[Any],
        *,
        service: str | None = None,
        isolation_level: IsolationLevel = "READ COMMITTED",
        session_class: type[Session] | sessionmaker[Any] = Session,
        ignore_binds: bool = False,
        ignore_default_isolation: bool = False,
    ):
        bind: object = engine
        if isinstance(engine, sessionmaker):
            if session_class is not Session:
                raise UsageError("a sessionmaker has its own class: omit session_class=")
            bind, session_class = engine.kw.get("bind"), engine
        if not isinstance(bind, Engine):
            raise UsageError(
                "SQLAlchemy needs an Engine, or a sessionmaker bound to one: for asyncio, use AsyncSQLAlchemy"
            )
        super().__init__(bind, service, isolation_level, session_class, {})
        self._session_class.ignores_binds = ignore_binds
        self._ignores_default_isolation = ignore_default_isolation

    def _handle(self, session: Session) -> Session:
        return session


class AsyncSQLAlchemy(_Adapter[AsyncSession]):
    """Like `SQLAlchemy`, with an `AsyncSession`."""

    is_async = True

    def __init__(
        self,
        engine: AsyncEngine | async_sessionmaker[Any],
        *,
        service: str | None = None,
        isolation_level: IsolationLevel = "READ COMMITTED",
        sync_session_class: type[Session] | sessionmaker[Any] = Session,
        ignore_binds: bool = False,
        ignore_default_isolation: bool = False,
    ):
        bind: object = engine
        handle_class, options = AsyncSession, {}
        if isinstance(engine, async_sessionmaker):
            if sync_session_class is not Session:
                raise UsageError("a sessionmaker has its own class: omit sync_session_class=")
            bind, handle_class, options = engine.kw.get("bind"), engine.class_, dict(engine.kw)
            sync_session_class = options.pop("sync_session_class", None) or handle_class.sync_session_class
            if options.get("binds"):
                options["binds"] = {key: each.sync_engine for key, each in options["binds"].items()}
        if not isinstance(bind, AsyncEngine):
            raise UsageError(
                "AsyncSQLAlchemy needs an AsyncEngine, or a sessionmaker bound to one: otherwise, use SQLAlchemy"
            )
        self._handle_class = _tracking(handle_class)
        super().__init__(bind.sync_engine, service, isolation_level, sync_session_class, options)
        self._session_class.ignores_binds = ignore_binds
        self._ignores_default_isolation = ignore_default_isolation

    def _handle(self, session: Session) -> AsyncSession:
        existing: Any = lambda **_: session  # noqa: E731
        return self._handle_class(sync_session_class=existing)
