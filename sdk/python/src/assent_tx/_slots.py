"""Keeps a burst of `reserve_first` calls from reserving more than the application's pool can store in time.

A call holds a slot from before its submission until it has a connection. Two rules keep calls to a hung service or a
hot key from holding up the others:

* A submission that is stuck frees its slot. When its response arrives it counts again, even above the limit.
* Free slots go alternately to the oldest and the newest waiting call. No call starves, and a new call does not queue
  behind a whole backlog.
"""

import math
import threading
import time
from collections import OrderedDict
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from typing import TypeAlias

from ._errors import Rejected
from ._io import IO, watch_forks

_SLOW_SUBMISSION = 0.25  # the interval at which a submission without a response is tested for being stuck
# A multiple of the limit. By default, the calls in flight can then exceed the 1,000 waiters beyond which the
# coordinator rejects calls for a hot key at once.
_MAX_STUCK_IN_SILENCE = 3

Slot: TypeAlias = Future[None]
"""Identifies one call, and is done once the call may submit."""


class Slots:
    """The slots of one client and deciding service. Each call must end with `free`, which may be repeated."""

    def __init__(self, limit: int, io: IO):
        self._limit, self._io = limit, io
        self.after_fork()
        watch_forks(self)

    def after_fork(self) -> None:
        self._lock = threading.RLock()  # the garbage collector may end an abandoned call at any time
        self._waiting: OrderedDict[Slot, None] = OrderedDict()  # in order of arrival
        self._submitting: set[Slot] = set()
        self._stuck: set[Slot] = set()  # these do not count
        self._reserved: set[Slot] = set()
        self._newest_is_next = False
        self._stuck_at = -math.inf  # when a submission was last found stuck
        # The shortest recent wait for a mark. A longer wait replaces it only once every submission's test has seen it.
        self._quickest, self._quickest_at = 0.0, -math.inf

    async def take(self, slot: Slot, seconds: float) -> None:
        with self._lock:
            self._waiting[slot] = None
            self._admit()
        if not slot.done():
            await self._io.wait(slot, max(seconds, 0))
        if not slot.done():
            message = f"nothing was submitted, because {self._limit} calls were reserving or waiting for a connection"
            hint = "retry later; if the connection pool is not the bottleneck, raise reserve_first_limit"
            raise Rejected("OVERLOADED", message, {"cause": "reserve_first_limit", "hint": hint})

    @contextmanager
    def submitting(self, slot: Slot) -> Iterator[None]:
        """Enclose the submission. If it succeeds, the call counts until `free`."""
        sent_at = time.monotonic()

        async def free_if_stuck() -> None:
            with self._lock:
                now = time.monotonic()
                if slot in self._submitting and self._is_stuck(now - sent_at, now):
                    stop_timer()
                    self._submitting.discard(slot)
                    self._stuck.add(slot)
                    self._stuck_at = now
                    self._admit()

        with self._lock:  # free_if_stuck must not run before stop_timer is assigned
            stop_timer = self._io.every(_SLOW_SUBMISSION, free_if_stuck)
        try:
            yield
        finally:
            stop_timer()
        with self._lock:
            now = time.monotonic()
            if now - sent_at < self._quickest or now - self._quickest_at > _SLOW_SUBMISSION:
                self._quickest, self._quickest_at = now - sent_at, now
            self._submitting.discard(slot)
            self._stuck.discard(slot)
            self._reserved.add(slot)

    def free(self, slot: Slot) -> None:
        with self._lock:
            self._waiting.pop(slot, None)
            self._submitting.discard(slot)
            self._stuck.discard(slot)
            self._reserved.discard(slot)
            self._admit()

    def _is_stuck(self, waited: float, now: float) -> bool:
        """Age is not enough: if Assent or this process is slow for all calls, more submissions only add to the wait."""
        if now - self._stuck_at >= _SLOW_SUBMISSION:  # lets one more call find out whether others would be quick
            return True
        if waited < 2 * self._quickest:  # all calls are about this slow
            return False
        if now - self._quickest_at < 2 * _SLOW_SUBMISSION:  # a much quicker call has just overtaken this one
            return True
        # No marks arrive, so one service may hang, or Assent may be swamped.
        return len(self._stuck) < _MAX_STUCK_IN_SILENCE * self._limit

    def _admit(self) -> None:
        while self._waiting and len(self._submitting) + len(self._reserved) < self._limit:
            slot, _ = self._waiting.popitem(last=self._newest_is_next)
            self._newest_is_next = not self._newest_is_next
            self._submitting.add(slot)
            slot.set_result(None)
