"""Requests the checks of local commits in the background, for `return_early`.

The outcome does not depend on these requests: without one, the coordinator runs the check after the idle timeout.

Both clients use threads, because a task would end with the caller's event loop. They are not daemons, so the process
waits for them when it exits.
"""

import threading
import time
from concurrent.futures import Future

from ._errors import LocalCommitLost
from ._io import IO, BlockingIO, block, watch_forks
from ._model import is_decided
from ._nodes import Nodes, Scope
from ._settings import Settings, log
from ._tx import Attempt

_SLOTS = 64
_TIMEOUT = 10.0  # the default idle timeout
_DECIDED = b'{"wait":"decided"}'


class BackgroundChecks:
    def __init__(self, settings: Settings):
        self._nodes = Nodes(settings, BlockingIO(settings.tls))
        self.after_fork()
        watch_forks(self)

    def after_fork(self) -> None:
        self._lock = threading.Lock()
        self._pending: set[Future[None]] = set()
        self._closed = False

    def start(self, scope: Scope, id: str) -> bool:
        """Request a transaction's check, and return False if the caller has to do that itself."""
        done: Future[None] = Future()
        with self._lock:
            if self._closed or len(self._pending) >= _SLOTS:
                return False
            self._pending.add(done)
        attempt = Attempt(self._nodes, scope.within(_TIMEOUT), id)
        try:
            threading.Thread(target=self._check, args=(attempt, done), name="assent-check", daemon=False).start()
        except RuntimeError:  # there are too many threads, or the interpreter is shutting down
            self._end(done)
            return False
        return True

    def _check(self, attempt: Attempt, done: Future[None]) -> None:
        try:
            block(attempt.request("commit", _DECIDED, until=is_decided))
        except Exception as error:
            message = "cannot confirm the local commit %s; its operations will follow the coordinator's own check: %s"
            log.warning(message, attempt.id, error)
        else:
            if abort := attempt.abort():
                log.error("a local commit is lost: %s", LocalCommitLost(attempt.id, str(abort)))
        finally:
            self._end(done)

    def _end(self, done: Future[None]) -> None:
        with self._lock:
            self._pending.discard(done)
        done.set_result(None)

    async def close(self, io: IO) -> None:
        """Wait for the pending requests, with the caller's `io`."""
        with self._lock:
            self._closed = True
            pending = list(self._pending)
        deadline = time.monotonic() + _TIMEOUT
        for done in pending:
            await io.wait(done, max(deadline - time.monotonic(), 0))
        await self._nodes.io.close()
