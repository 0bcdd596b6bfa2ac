"""Ends a handler's overdue lock waits in a database where a function could catch the lock timeout.

Such work runs without `lock_timeout`, and a second connection cancels its statement instead. No exception handler for
OTHERS can catch that. While those checks hang or fail, the driver's cancel request limits each statement instead.
sdk/sql/README.md describes the sequence.
"""

import asyncio
import contextvars
import math
import ssl
import threading
import time
from collections.abc import AsyncIterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Any
from weakref import WeakKeyDictionary

from . import _json
from ._cancel_request import may_be_running, send_cancel_request
from ._database import Database, Hook, invoke, server_error
from ._errors import Refusal
from ._io import IO, AsyncIO, BlockingIO, block, watch_forks
from ._model import View
from ._settings import log

_QUERY_CANCELED = "57014"
_STOP_WAIT = 1.0  # a check that takes longer is waiting for a connection, and will find no lock wait
_SLOW_CHECK = 4.0
_UNCHECKED_LIMIT = 20.0  # the statement timeout of work that is not watched
_GUARD_INTERVAL = 1.0
_LOG_INTERVAL = 60.0
_NO_CONNECTION = "the check gets no connection, so a pooler's pool is probably full"
_CANNOT_CHECK = (
    "%s cannot end an overdue lock wait, and logs that at most once a minute: its login role needs to read pg_locks "
    "and to call pg_cancel_backend, and needs a free connection; until then, statements are canceled after 20 s: %s"
)
_CANNOT_CANCEL = "%s cannot cancel a statement that may be waiting for a lock: %s"


class LockTimeout(Exception):
    """Takes the place of the server's own error."""

    sqlstate = "55P03"


@dataclass
class _Watch:
    argument: str
    driver: Any
    stopped: Future[None] = field(default_factory=Future)
    checked: Future[None] | None = None  # of the latest check
    check_began: float = math.inf  # infinite unless a check is in flight
    unchecked_since: float = math.inf  # when the first check after the last successful one began
    statement_began: float = -math.inf
    requested: Future[None] | None = None  # of the latest cancel request
    has_lost_request: bool = False
    has_canceled: bool = False
    lock: threading.Lock = field(default_factory=threading.Lock)  # nothing may begin once the watch has stopped
    running: threading.Lock = field(default_factory=threading.Lock)

    def note_statement(self) -> None:
        self.statement_began = time.monotonic()


class LockWatcher:
    """Watches the work of one participant, whose adapter keeps connections that blocked work cannot take."""

    def __init__(self, name: str, database: Database[Any], lock_timeout: float):
        self._name, self._database, self._lock_timeout = name, database, lock_timeout
        io_class = AsyncIO if database.is_async else BlockingIO
        self._io: IO = io_class(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))  # only for its timers
        self._logged_at = -math.inf
        self.after_fork()
        watch_forks(self)

    def after_fork(self) -> None:
        # Checks run one at a time, so that those that hang cannot take all connections for commits.
        self._thread = ThreadPoolExecutor(1, "assent-locks")  # it starts on demand
        self._turns: WeakKeyDictionary[asyncio.AbstractEventLoop, asyncio.Lock] = WeakKeyDictionary()

    @asynccontextmanager
    async def watching(self, argument: str | None, driver: Any) -> AsyncIterator[Hook]:
        """Enclose work whose reply may have had a `watch`. Leave the block before the local transaction ends.

        Call the yielded function before each statement.
        """
        if argument is None:
            yield lambda: None
            return
        watch = _Watch(argument, driver)
        # The checks must not inherit the call's context, which may select a tenant.
        cancel_timer = contextvars.Context().run(self._io.every, self._lock_timeout, lambda: self._run(watch))
        cancel_guard = self._io.every(_GUARD_INTERVAL, lambda: self._guard(watch))
        try:
            try:
                yield watch.note_statement
            finally:
                cancel_timer()
                cancel_guard()
                await self._stop(watch)
        except Exception as error:
            if watch.has_canceled and not isinstance(error, Refusal) and server_error(error)[0] == _QUERY_CANCELED:
                raise LockTimeout("canceling statement due to lock timeout") from None
            raise

    async def _stop(self, watch: _Watch) -> None:
        with watch.lock:
            watch.stopped.set_result(None)
        if watch.checked:  # it must not cancel the connection's next statement
            await self._io.wait(watch.checked, _STOP_WAIT)
        if watch.requested:
            await self._io.wait(watch.requested, _UNCHECKED_LIMIT)
            if watch.has_lost_request or not watch.requested.done():  # it could still hit other work
                await invoke(self._database.is_async, watch.driver.close)

    async def _guard(self, watch: _Watch) -> None:
        """Limit the running statement while no check succeeds. Blocked work may hold all of a pooler's connections."""
        now = time.monotonic()
        if now - watch.check_began > _SLOW_CHECK:
            self._log_failure(_NO_CONNECTION)
        with watch.lock:
            if watch.stopped.done() or now - max(watch.unchecked_since, watch.statement_began) < _UNCHECKED_LIMIT:
                return
            if (watch.requested and not watch.requested.done()) or not may_be_running(watch.driver):
                return
            requested = watch.requested = Future()
        watch.has_canceled = True
        watch.note_statement()  # the next request is due after another limit
        try:
            await send_cancel_request(watch.driver, self._database.is_async)
        except Exception as error:
            watch.has_lost_request = True
            log.warning(_CANNOT_CANCEL, self._name, repr(error))
        finally:
            requested.set_result(None)

    async def _run(self, watch: _Watch) -> None:
        if not watch.running.acquire(blocking=False):  # only the timer's first call counts
            return
        while True:
            with watch.lock:
                if watch.stopped.done():
                    return
                checked = watch.checked = Future()
            try:
                pause = await self._check(watch)
            finally:
                checked.set_result(None)
            await self._io.wait(watch.stopped, pause)

    async def _check(self, watch: _Watch) -> float:
        """Cancel the work's statement if it is overdue, and return the time until the next check."""
        watch.check_began = time.monotonic()
        watch.unchecked_since = min(watch.unchecked_since, watch.check_began)
        try:
            if self._database.is_async:
                async with self._turns.setdefault(asyncio.get_running_loop(), asyncio.Lock()):
                    reply = await self._database.call("cancel_overdue", watch.argument)
            else:
                reply = self._thread.submit(self._call_in_thread, watch.argument).result()
        except Exception as error:
            self._log_failure(server_error(error)[1] or error)
            return self._lock_timeout
        finally:
            watch.check_began = math.inf
        watch.unchecked_since = math.inf
        check: View = _json.loads(reply)
        watch.has_canceled |= bool(check["canceled"])
        return float(check["again_ms"]) / 1000

    def _log_failure(self, cause: object) -> None:
        if time.monotonic() - self._logged_at > _LOG_INTERVAL:
            self._logged_at = time.monotonic()
            log.warning(_CANNOT_CHECK, self._name, cause)

    def _call_in_thread(self, argument: str) -> str:
        """Django has a connection for each thread, so one long-lived thread makes all calls."""
        try:
            with self._database.serving():
                return block(self._database.call("cancel_overdue", argument))
        finally:
            self._database.release()
