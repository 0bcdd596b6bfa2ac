"""Keeps own branches from taking every connection of the application's pool.

A function in `run` may wait for a key whose holder must first join here, and both may need an ordinary query. So each
kind of work leaves connections to the kinds that it may wait for.
"""

import threading
import weakref
from concurrent.futures import Future

from ._checkout import Wait
from ._io import watch_forks

SPARE_FOR_JOIN = 1
SPARE_FOR_RUN = 2


class Admission:
    """Counts the connections that own branches hold in one pool."""

    def __init__(self, size: int):
        self._size = size
        self.after_fork()
        watch_forks(self)

    def after_fork(self) -> None:
        self._lock, self._held = threading.RLock(), 0
        self._waiting: dict[Future[None], int] = {}  # the limit of each, in order of arrival

    async def enter(self, spare: int, wait: Wait) -> None:
        """Wait for a connection that leaves `spare` others."""
        least = 2 if spare == SPARE_FOR_JOIN else 1  # even in a pool of two, a join must get past `run`
        limit = max(self._size - spare, min(least, self._size), 1)
        with self._lock:
            if self._held < limit:
                self._held += 1
                return
            turn: Future[None] = Future()
            self._waiting[turn] = limit
        try:
            await wait(turn)
        except BaseException:
            with self._lock:
                if self._waiting.pop(turn, None) is None:  # it was admitted at the same moment
                    self.leave()
            raise

    def leave(self) -> None:
        with self._lock:
            for turn, limit in self._waiting.items():
                if self._held <= limit:  # the waiter takes over the place
                    del self._waiting[turn]
                    turn.set_result(None)
                    return
            self._held -= 1


_by_pool: weakref.WeakKeyDictionary[object, Admission] = weakref.WeakKeyDictionary()


def admission_for(pool: object, size: int) -> Admission:
    """Return the one `Admission` that all adapters of a pool share."""
    return _by_pool.setdefault(pool, Admission(size))
