"""A second pool for a SQLAlchemy engine, and a wait for the first that can be abandoned."""

import copy
import os
import threading
from typing import Any

from sqlalchemy import Connection, Engine, Pool, PoolProxiedConnection, event
from sqlalchemy.exc import DisconnectionError, InvalidatePoolError

from ._checkout import Wait, in_thread
from ._io import watch_forks


async def connect(engine: Engine, wait: Wait) -> Connection:
    """Take a connection from a synchronous engine. Another thread waits for the pool."""
    pool: Any = engine.pool
    if not (pool.dispatch.checkout or engine.dispatch.engine_connect):
        return await in_thread(engine.connect, Connection.close, wait)
    # These listeners may select a tenant from a thread-local variable, so the checkout must end in the caller's thread.
    try:
        record = await in_thread(pool._do_get, pool._do_return_conn, wait)
        lender = copy.copy(pool)
        lender._do_get = lambda: record
        pooled = lender.connect()
    except engine.dialect.loaded_dbapi.Error:
        return engine.connect()  # only the engine translates the driver's error, and reports it to its listeners
    return Connection(engine, pooled)


class DedicatedPool:
    """Copies the settings and listeners of an engine's pool on first use, and is disposed with the engine."""

    def __init__(self, engine: Engine):
        self._engine = engine
        self.after_fork()
        watch_forks(self)
        event.listen(engine, "engine_disposed", lambda _: self.close())

    def after_fork(self) -> None:
        self._lock, self._pid, self._disconnected = threading.Lock(), os.getpid(), False
        self._pool: Pool | None = None

    def connect(self) -> PoolProxiedConnection:
        with self._lock:
            if (pool := self._pool) is None:
                pool = self._pool = self._engine.pool.recreate()
                event.listen(pool, "invalidate", self._note_disconnect)
                event.listen(pool, "checkout", self._reconnect)
        return pool.connect()

    def close(self) -> None:
        if self._pid != os.getpid():  # a child may dispose the engine before after_fork has run
            return
        with self._lock:
            pool, self._pool = self._pool, None
        if pool:
            pool.dispose()

    def _note_disconnect(self, connection: object, record: object, error: BaseException | None) -> None:
        if error and not isinstance(error, DisconnectionError):
            self._disconnected = True

    def _reconnect(self, *_: object) -> None:
        # After a disconnect, an engine replaces all connections, but only in its own pool.
        if self._disconnected:
            self._disconnected = False
            raise InvalidatePoolError
