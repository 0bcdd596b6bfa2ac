"""The running calls of external actions, which may wait long for their providers."""

import asyncio
import contextvars
import inspect
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

from ._io import watch_forks

# Each node sends up to 128 calls of actions at once, and as many of messages. Threads start on demand.
_MAX_THREADS = 1024


class ExternalCalls:
    """Gives the calls threads of their own, and lets a participant that stops wait for them."""

    def __init__(self) -> None:
        self.after_fork()
        watch_forks(self)

    def after_fork(self) -> None:
        self._threads = ThreadPoolExecutor(_MAX_THREADS, "assent-external")
        self._deadlines: dict[threading.Lock, float] = {}  # each call holds its lock until it ends

    def in_thread[T](self, function: Callable[..., T], *arguments: Any) -> Future[T]:
        return self._threads.submit(contextvars.copy_context().run, function, *arguments)

    async def off_loop(self, function: Callable[..., Any], *arguments: Any) -> Any:
        """Call a handler from an event loop, which a synchronous handler would block for the whole charge."""
        if inspect.iscoroutinefunction(function) or inspect.iscoroutinefunction(inspect.unwrap(function)):
            result = function(*arguments)
        else:
            result = await asyncio.wrap_future(self.in_thread(function, *arguments))
        return await result if inspect.isawaitable(result) else result

    @contextmanager
    def running(self, timeout: float) -> Iterator[None]:
        with (held := threading.Lock()):
            self._deadlines[held] = time.monotonic() + timeout
            try:
                yield
            finally:
                self._deadlines.pop(held, None)

    def wait(self) -> None:
        """Wait for the calls that are running now. After a call's timeout, the coordinator no longer waits either."""
        for held, deadline in self._deadlines.copy().items():
            if held.acquire(timeout=max(deadline - time.monotonic(), 0)):
                held.release()
