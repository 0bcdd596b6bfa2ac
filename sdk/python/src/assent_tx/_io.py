"""The two ways to run the protocol, which is written once, as coroutines.

With `AsyncIO` they run on asyncio. With `BlockingIO` every await completes without suspending, so `block` can run them
to their end in the caller's thread, without an event loop.
"""

import asyncio
import contextvars
import math
import os
import ssl
import threading
import time
import weakref
from collections.abc import Callable, Coroutine, Iterable
from concurrent.futures import Future, as_completed, wait
from typing import Any, Protocol

import httpx2

type Coro[T] = Coroutine[Any, Any, T]
type Job = Callable[[], Coro[None]]

_LIMITS = httpx2.Limits(max_connections=None, max_keepalive_connections=64)


def block[T](coroutine: Coro[T]) -> T:
    """Run a coroutine that never suspends."""
    try:
        coroutine.send(None)
    except StopIteration as done:
        result: T = done.value
        return result
    coroutine.close()
    raise RuntimeError("a synchronous call tried to suspend")


def in_thread[T](coroutine: Coro[T]) -> Future[T]:
    """Like `block`, in a thread that does not delay the exit of the process."""
    future: Future[T] = Future()

    def run() -> None:
        try:
            future.set_result(block(coroutine))
        except BaseException as error:
            future.set_exception(error)

    threading.Thread(target=run, name="assent", daemon=True).start()
    return future


class ForkAware(Protocol):
    def after_fork(self) -> None:
        """Drop the connections, threads and locks that belong to the parent process."""


_fork_aware: weakref.WeakSet[ForkAware] = weakref.WeakSet()
watch_forks = _fork_aware.add


def _after_fork() -> None:
    for item in list(_fork_aware):
        item.after_fork()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)

_tasks: set[asyncio.Task[Any]] = set()  # the event loop holds only weak references


def spawn[T](coroutine: Coro[T]) -> asyncio.Task[T]:
    task = asyncio.create_task(coroutine)
    _tasks.add(task)
    task.add_done_callback(_tasks.discard)
    return task


class IO(Protocol):
    is_async: bool

    async def send(self, request: httpx2.Request) -> httpx2.Response:
        """Send a request once. A bare transport has no redirects, retries, cookies or proxies."""

    async def sleep(self, seconds: float) -> None: ...

    async def wait(self, future: Future[Any], seconds: float) -> None:
        """Wait until a future is done or the time is up, without canceling it."""

    async def race(self, coroutines: Iterable[Coro[bool]], grace: float) -> None:
        """Run coroutines concurrently. Once one has returned True, wait at most `grace` seconds for the others."""

    async def shield[T](self, coroutine: Coro[T]) -> T:
        """Run a coroutine to its end, even if the caller is canceled."""

    def every(self, seconds: float, job: Job) -> Callable[[], object]:
        """Run a job periodically in the background, until the returned function is called."""

    async def close(self) -> None: ...


class BlockingIO:
    is_async = False

    def __init__(self, tls: ssl.SSLContext):
        self._tls = tls
        self.after_fork()
        watch_forks(self)

    def after_fork(self) -> None:
        self._transport = httpx2.HTTPTransport(verify=self._tls, limits=_LIMITS)
        self._ticker = _Ticker()

    async def send(self, request: httpx2.Request) -> httpx2.Response:
        response = self._transport.handle_request(request)
        try:
            response.read()
        finally:
            response.close()
        return response

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251

    async def wait(self, future: Future[Any], seconds: float) -> None:
        wait([future], seconds)

    async def race(self, coroutines: Iterable[Coro[bool]], grace: float) -> None:
        first, *others = coroutines
        if not others:
            await first
            return
        futures = [in_thread(coroutine) for coroutine in (first, *others)]
        for future in as_completed(futures):
            if future.result():
                break
        wait(futures, grace)

    async def shield[T](self, coroutine: Coro[T]) -> T:
        return await coroutine

    def every(self, seconds: float, job: Job) -> Callable[[], object]:
        return self._ticker.add(seconds, job)

    async def close(self) -> None:
        self._transport.close()


class _Ticker:
    """Times all jobs in one thread, which exists only while there are some. Most end before they are due."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._jobs: dict[Job, tuple[float, float, contextvars.Context]] = {}  # when each is due, and its interval
        self._wakes_at = math.inf  # infinite if there is no thread

    def add(self, seconds: float, job: Job) -> Callable[[], None]:
        due = time.monotonic() + seconds
        with self._changed:
            # The thread may have inherited another transaction's trace, so each job keeps its caller's context.
            self._jobs[job] = due, seconds, contextvars.copy_context()
            if self._wakes_at == math.inf:
                threading.Thread(target=self._run, name="assent-heartbeats", daemon=True).start()
            if due < self._wakes_at:
                self._wakes_at = due
                self._changed.notify()

        def cancel() -> None:
            with self._changed:
                self._jobs.pop(job, None)

        return cancel

    def _run(self) -> None:
        with self._changed:
            try:
                while self._jobs:
                    now = time.monotonic()
                    for job, (due, interval, context) in self._jobs.items():
                        if due <= now:  # in its own thread, so that a silent node delays no other job
                            self._jobs[job] = now + interval, interval, context
                            threading.Thread(target=context.copy().run, args=(block, job()), daemon=True).start()
                    self._wakes_at = min(due for due, _, _ in self._jobs.values())
                    self._changed.wait(self._wakes_at - now)
            finally:
                self._wakes_at = math.inf


class AsyncIO:
    is_async = True

    def __init__(self, tls: ssl.SSLContext):
        self._tls = tls
        self.after_fork()
        watch_forks(self)

    def after_fork(self) -> None:
        self._transports: dict[asyncio.AbstractEventLoop, httpx2.AsyncHTTPTransport] = {}

    async def send(self, request: httpx2.Request) -> httpx2.Response:
        loop = asyncio.get_running_loop()  # a connection works only on the loop that opened it
        if (transport := self._transports.get(loop)) is None:
            transport = httpx2.AsyncHTTPTransport(verify=self._tls, limits=_LIMITS)
            self._transports = {k: v for k, v in self._transports.items() if not k.is_closed()} | {loop: transport}
        response = await transport.handle_async_request(request)
        try:
            await response.aread()
        finally:
            await response.aclose()
        return response

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def wait(self, future: Future[Any], seconds: float) -> None:
        await asyncio.wait([asyncio.wrap_future(future)], timeout=seconds)

    async def race(self, coroutines: Iterable[Coro[bool]], grace: float) -> None:
        tasks = [spawn(coroutine) for coroutine in coroutines]
        try:
            for finished in asyncio.as_completed(tasks):
                if await finished:
                    break
            await asyncio.wait(tasks, timeout=grace)
        finally:
            for task in tasks:
                task.cancel()

    async def shield[T](self, coroutine: Coro[T]) -> T:
        return await asyncio.shield(spawn(coroutine))

    def every(self, seconds: float, job: Job) -> Callable[[], object]:
        loop = asyncio.get_running_loop()
        timer: asyncio.TimerHandle

        def tick() -> None:
            nonlocal timer
            timer = loop.call_later(seconds, tick)
            spawn(job())

        timer = loop.call_later(seconds, tick)
        return lambda: timer.cancel()

    async def close(self) -> None:
        if transport := self._transports.pop(asyncio.get_running_loop(), None):
            await transport.aclose()
