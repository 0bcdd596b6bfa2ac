"""Keeps a burst of `reserve_first` calls from reserving more than the application's pool can store in time.

A call holds a slot from before its submission until it has a connection. Two rules keep calls to a hung service or a
hot key from holding up the others:

* A submission that is stuck frees its slot. When its response arrives it counts again, even above the limit.
* Free slots go alternately to the oldest and the newest waiting call. No call starves, and a new call does not queue
  behind a whole backlog.

A call that waits long for its connection lowers the limit to what the pool has served. Each call that gets its
connection promptly raises the limit by one again.

A waiting call is late when a quarter of its time is left, and would often run its actions only to undo them. Late calls
get only the slots that no other call needs, newest first.
"""

import math
import threading
import time
from collections import OrderedDict
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import contextmanager

from ._errors import Rejected
from ._io import IO, watch_forks

_SLOW_SUBMISSION = 0.25  # the interval at which a submission without a response is tested for being stuck

Slot = Future[None]  # not a type statement, because it is also called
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
        self._late: dict[Slot, None] = {}  # in the order in which they left `_waiting`
        self._submitting: set[Slot] = set()
        self._reserved: dict[Slot, tuple[float, int]] = {}  # the time of the mark, and `_served` at that time
        self._current = self._limit  # the limit that applies now
        self._served = 0  # how many calls have got a connection
        self._submitted = self._last_marked = 0  # the numbers of the latest submission, and of the latest with a mark
        self._newest_is_next = False
        self._stuck_at = -math.inf  # when a submission was last found stuck
        # The shortest recent wait for a mark. A longer wait replaces it only once every submission's test has seen it.
        self._quickest, self._quickest_at = 0.0, -math.inf

    async def take(self, slot: Slot, seconds: float) -> None:
        deadline = time.monotonic() + seconds
        with self._lock:
            self._waiting[slot] = None
            self._admit()
        if not slot.done():
            await self._io.wait(slot, max(seconds * 3 / 4, 0))
        with self._lock:
            if slot in self._waiting:
                self._late[slot] = self._waiting.pop(slot)
        if not slot.done():
            await self._io.wait(slot, max(deadline - time.monotonic(), 0))
        if not slot.done():
            message = "nothing was submitted, because too many calls were reserving or waiting for a connection"
            hint = "retry later; if the connection pool is not the bottleneck, raise reserve_first_limit"
            raise Rejected("OVERLOADED", message, {"cause": "reserve_first_limit", "hint": hint})

    @contextmanager
    def submitting(self, slot: Slot) -> Iterator[None]:
        """Enclose the submission. If it succeeds, the call counts until `connected` or `free`."""
        sent_at, was_tested, was_overtaken = time.monotonic(), False, False

        async def free_if_stuck() -> None:
            """Age is not enough: if all calls are slow, more submissions only add to the wait."""
            nonlocal was_tested, was_overtaken
            with self._lock:
                if slot not in self._submitting:
                    return
                now = time.monotonic()
                is_overtaken = number < self._last_marked and now - sent_at >= 2 * self._quickest
                # One more call probes whether others would be quick. The newest is the least likely to be backlog.
                probes = now - self._stuck_at >= _SLOW_SUBMISSION
                # When a stalled service recovers, its backlog is overtaken for a moment, but is about to succeed.
                if probes or was_overtaken or (is_overtaken and not was_tested):
                    stop_timer()
                    self._stuck_at = now
                    self._newest_is_next |= probes
                    self.free(slot)
                was_tested, was_overtaken = True, is_overtaken

        with self._lock:  # free_if_stuck must not run before stop_timer is assigned
            number = self._submitted = self._submitted + 1
            stop_timer = self._io.every(_SLOW_SUBMISSION, free_if_stuck)
        try:
            yield
        finally:
            stop_timer()
        with self._lock:
            now = time.monotonic()
            if now - sent_at < self._quickest or now - self._quickest_at > _SLOW_SUBMISSION:
                self._quickest, self._quickest_at = now - sent_at, now
            self._last_marked = max(self._last_marked, number)
            self._submitting.discard(slot)
            self._reserved[slot] = now, self._served

    def connected(self, slot: Slot, allowed: float) -> None:
        """Free the slot of a call that has got its connection, and had `allowed` seconds from its mark to commit."""
        with self._lock:
            if slot not in self._reserved:  # it brought its own connection
                return
            marked_at, served_before = self._reserved[slot]
            self._served += 1
            # The limit can double before a longer wait shows, and calls expire at three quarters.
            waited, target = time.monotonic() - marked_at, max(allowed / 4, 0)
            fitting = int((self._served - served_before) * target / waited) if waited > target else self._current + 1
            self._current = min(max(fitting, 1), self._limit)
            self.free(slot)

    def free(self, slot: Slot) -> None:
        with self._lock:
            self._waiting.pop(slot, None)
            self._late.pop(slot, None)
            self._submitting.discard(slot)
            self._reserved.pop(slot, None)
            self._admit()

    def _admit(self) -> None:
        while (self._waiting or self._late) and len(self._submitting) + len(self._reserved) < self._current:
            slot, _ = self._waiting.popitem(last=self._newest_is_next) if self._waiting else self._late.popitem()
            self._newest_is_next = not self._newest_is_next
            self._submitting.add(slot)
            slot.set_result(None)
