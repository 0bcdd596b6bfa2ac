"""Keeps a burst of `reserve_first` calls from reserving more than the application's pool can store in time.

A call holds a place from before its submission until it has a connection. Two rules keep calls to a hung service or a
hot key from holding up the others:

* A slow submission frees its place. When its response arrives it counts again, even above the limit.
* Free places go alternately to the oldest and the newest waiting call. No call starves, and a new call does not queue
  behind a whole backlog.

In a burst, the process itself delays all submissions, and each further one would delay them more. So a slow submission
keeps its place while the event loop or the interpreter is behind.
"""

import threading
import time
from collections import OrderedDict
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from typing import TypeAlias

from ._errors import Rejected
from ._io import IO, watch_forks

_SLOW_SUBMISSION = 0.25
_NAP = 0.001
_MAX_LAG = 0.025  # a request resumes about ten times, so this lag alone makes it slow

Place: TypeAlias = Future[None]
"""Identifies one call, and is done once the call may submit."""


class Places:
    """The places of one client and deciding service. Each call must end with `free`, which may be repeated."""

    def __init__(self, limit: int, io: IO):
        self._limit, self._io = limit, io
        self.after_fork()
        watch_forks(self)

    def after_fork(self) -> None:
        self._lock = threading.RLock()  # the garbage collector may end an abandoned call at any time
        self._waiting: OrderedDict[Place, None] = OrderedDict()  # in order of arrival
        self._submitting: set[Place] = set()
        self._reserved: set[Place] = set()
        self._newest_is_next = False

    async def take(self, place: Place, seconds: float) -> None:
        with self._lock:
            self._waiting[place] = None
            self._admit()
        if not place.done():
            await self._io.wait(place, max(seconds, 0))
        if not place.done():
            message = f"nothing was submitted, because {self._limit} calls were reserving or waiting for a connection"
            hint = "retry later; if the connection pool is not the bottleneck, raise reserve_first_limit"
            raise Rejected("OVERLOADED", message, {"cause": "reserve_first_limit", "hint": hint})

    @contextmanager
    def submitting(self, place: Place) -> Iterator[None]:
        """Enclose the submission. If it succeeds, the call counts until `free`."""

        async def step_aside() -> None:
            if await self._is_process_behind():
                return
            with self._lock:
                stop_timer()
                self._submitting.discard(place)
                self._admit()

        with self._lock:  # step_aside must not run before stop_timer is assigned
            stop_timer = self._io.every(_SLOW_SUBMISSION, step_aside)
        try:
            yield
        finally:
            stop_timer()
        with self._lock:
            self._submitting.discard(place)
            self._reserved.add(place)

    def free(self, place: Place) -> None:
        with self._lock:
            self._waiting.pop(place, None)
            self._submitting.discard(place)
            self._reserved.discard(place)
            self._admit()

    async def _is_process_behind(self) -> bool:
        began = time.monotonic()
        await self._io.sleep(_NAP)
        return time.monotonic() - began > _MAX_LAG

    def _admit(self) -> None:
        while self._waiting and len(self._submitting) + len(self._reserved) < self._limit:
            place, _ = self._waiting.popitem(last=self._newest_is_next)
            self._newest_is_next = not self._newest_is_next
            self._submitting.add(place)
            place.set_result(None)
