"""A second pool for a SQLAlchemy engine."""

import os
import threading

from sqlalchemy import Engine, Pool, PoolProxiedConnection, event
from sqlalchemy.exc import DisconnectionError, InvalidatePoolError

from ._io import watch_forks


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
