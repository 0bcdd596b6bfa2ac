"""Stops code that still runs when its local commit has run out of time, and would keep its connection and row locks."""

import asyncio
import math
import socket
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from ._io import IO
from ._model import View, parse_duration
from ._settings import log
from ._stop import cancel_statement

_GRACE = 1.0  # how long the code may take to end by itself, which saves its connection


@dataclass
class Expiry:
    """The time limit of the application's code between the submission and the mark."""

    seconds: float
    too_slow: Callable[[], Exception]

    @asynccontextmanager
    async def canceling(self) -> AsyncIterator[None]:
        """Enclose asynchronous code, whose task is canceled."""
        timeout = asyncio.timeout(None if self.seconds == math.inf else self.seconds + _GRACE)
        with self._reporting(timeout.expired):
            async with timeout:
                yield

    @contextmanager
    def disconnecting(self, io: IO, disconnect: Callable[[], None]) -> Iterator[None]:
        """Enclose synchronous code. A thread cannot be stopped, so another one calls `disconnect`."""
        lock = threading.Lock()  # held during `disconnect`, which must not reach the connection's next user
        is_running, has_expired = True, False

        async def expire() -> None:
            nonlocal has_expired
            with lock:
                if is_running and not has_expired:
                    has_expired = True
                    try:
                        disconnect()
                    except Exception as error:
                        log.warning("cannot close the connection of a local commit that has expired: %s", error)

        stop_timer = io.every(max(self.seconds, 0) + _GRACE, expire)
        with self._reporting(lambda: has_expired):
            try:
                yield
            finally:
                stop_timer()
                with lock:
                    is_running = False

    @contextmanager
    def _reporting(self, has_expired: Callable[[], bool]) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            if has_expired():
                raise self.too_slow() from error
            raise
        if has_expired():
            raise self.too_slow()


def shut_down(driver: Any) -> None:
    """End the session of a connection that another thread uses. The drivers' own `close` is not safe for that."""
    descriptor = (driver if hasattr(driver, "fileno") else driver._sock).fileno()  # PyMySQL has no public way
    with socket.socket(fileno=socket.dup(descriptor)) as duplicate:
        if hasattr(driver, "cancel"):  # PostgreSQL would finish the statement, and keep its locks meanwhile
            cancel_statement(driver)
        duplicate.shutdown(socket.SHUT_RDWR)


def time_for_mark(view: View) -> float:
    """Return how long after this response the coordinator runs the check: at the idle timeout, or at the timeout."""
    idle_timeout = parse_duration(view["idle_timeout"])
    if not view.keys() >= {"timeout", "began_at", "ready_at"}:
        return idle_timeout
    used = datetime.fromisoformat(view["ready_at"]) - datetime.fromisoformat(view["began_at"])
    return min(idle_timeout, parse_duration(view["timeout"]) - used.total_seconds())
