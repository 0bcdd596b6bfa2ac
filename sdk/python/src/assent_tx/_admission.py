"""Keeps the work of one process from taking every connection of a pool.

A function in `run` may wait for a lock whose holder must first prepare here, and a prepare may wait for the rows of a
branch that must first commit. So each kind of work leaves connections to the kinds that it may wait for.
"""

import threading
import weakref
from concurrent.futures import Future, InvalidStateError
from contextlib import suppress

from ._io import IO, watch_forks

SPARE_FOR_PREPARE = 1
SPARE_FOR_RUN = 2


class Admission:
    """Counts the connections that branches hold in one pool. Commits and rollbacks are not counted."""

    def __init__(self, size: int):
        self._size = size
        self.after_fork()
        watch_forks(self)

    def after_fork(self) -> None:
        self._lock, self._held = threading.RLock(), 0
        self._waiting: dict[Future[None], int] = {}  # the limit of each, in order of arrival

    def _limit(self, spare: int) -> int:
        return max(self._size - spare, 1)

    def try_enter(self, spare: int) -> bool:
        with self._lock:
            admitted = self._held < self._limit(spare)
            self._held += admitted
            return admitted

    async def enter(self, spare: int, io: IO, seconds: float) -> None:
        """Wait for a connection that leaves `spare` others, or raise TimeoutError."""
        with self._lock:
            if self.try_enter(spare):
                return
            turn: Future[None] = Future()
            self._waiting[turn] = self._limit(spare)
        try:
            await io.wait(turn, seconds)
        except BaseException as error:
            with self._lock:
                if self._waiting.pop(turn, None) is None:  # it was admitted at the same moment
                    self.leave()
            if isinstance(error, TimeoutError):
                raise TimeoutError("no connection to the own database became available in time") from None
            raise

    def leave(self) -> None:
        with self._lock:
            for turn, limit in self._waiting.items():
                if self._held <= limit:  # the waiter takes over the place
                    del self._waiting[turn]
                    with suppress(InvalidStateError):  # a canceled waiter passes it on
                        turn.set_result(None)
                    return
            self._held -= 1


_by_pool: weakref.WeakKeyDictionary[object, Admission] = weakref.WeakKeyDictionary()


def admission_for(pool: object, size: int) -> Admission:
    """Return the one `Admission` that all adapters of a pool share."""
    return _by_pool.setdefault(pool, Admission(size))
