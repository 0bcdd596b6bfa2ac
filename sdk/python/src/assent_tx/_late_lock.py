"""Reports a key that an own branch locks after it has taken its snapshot.

Above READ COMMITTED, an own branch reads a snapshot that it takes before its function runs. A key that the function
locks comes too late: the key's previous holder may have committed since the snapshot. That is not rejected, because a
function that locks a key only to insert its row is correct.

Only `Tx.lock` can lock a key late. The branch's service accepts no other operation, and its agent has no actions.
"""

import itertools
from collections.abc import Iterable

from ._model import View
from ._settings import log

_WARNING = (
    "LATE_LOCK: an own branch locked a key after it had taken its snapshot, so it may read stale data: "
    "name the key in the branch's locks, or use the isolation level READ COMMITTED (service %s, key %s)"
)
_WHOLE_SERVICE = "/"


class LateLockReport:
    """Logs a client's first late lock."""

    def __init__(self) -> None:
        self._calls = itertools.count()

    def warn(self, service: str, key: str) -> None:
        if next(self._calls) == 0:
            log.warning(_WARNING, service, key)


class Snapshot:
    """The snapshot of an own branch, and the keys that were locked in time for it."""

    def __init__(self, service: str, locks: Iterable[View], report: LateLockReport):
        self._service, self._report = service, report
        self._early = {lock["key"] for lock in locks} or {_WHOLE_SERVICE}

    def note_locks(self, locks: Iterable[View]) -> None:
        """Report a late one among the locks that `Tx.lock` has acquired."""
        for lock in locks:
            if lock["service"] == self._service and not self._covers(lock["key"]):
                self._report.warn(self._service, lock["key"])

    def _covers(self, key: str) -> bool:
        """Return whether the key, or one above it, was locked in time. Every mode keeps writers out."""
        while key and key not in self._early:
            key = key.rpartition("/")[0]
        return bool(key) or _WHOLE_SERVICE in self._early
