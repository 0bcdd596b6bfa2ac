"""Waits for a pooled connection that can be abandoned. A pool has one timeout for all callers, which is too long."""

import asyncio
import contextvars
import threading
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any

from ._io import Coro, spawn

type Wait = Callable[[Future[Any]], Coro[None]]
"""Returns once the future is done, or raises the reason to stop waiting."""


async def in_thread[T](connect: Callable[[], T], release: Callable[[T], object], wait: Wait) -> T:
    """Connect in another thread. If the wait fails, the connection is released as soon as it arrives."""
    arrived: Future[T] = Future()

    def run() -> None:
        try:
            arrived.set_result(connect())
        except BaseException as error:
            arrived.set_exception(error)

    threading.Thread(target=contextvars.copy_context().run, args=(run,), name="assent-connect", daemon=True).start()
    try:
        await wait(arrived)
    except BaseException:
        arrived.add_done_callback(lambda _: arrived.exception() or release(arrived.result()))
        raise
    return arrived.result()


async def in_task[T](connect: Coro[T], release: Callable[[T], Coro[None]], wait: Wait) -> T:
    """Like `in_thread`, for asyncio."""

    def abandon(task: asyncio.Task[T]) -> None:
        if not task.cancelled() and not task.exception():
            spawn(release(task.result()))

    arrived: Future[None] = Future()
    task = spawn(connect)
    task.add_done_callback(lambda _: arrived.set_result(None))
    try:
        await wait(arrived)
    except BaseException:
        task.add_done_callback(abandon)
        raise
    return task.result()
