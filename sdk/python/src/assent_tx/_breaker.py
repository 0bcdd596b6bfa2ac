"""Makes local commits fail at once while the coordinator is known to be down. One call at a time probes it."""

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager

from ._errors import Rejected
from ._io import watch_forks

_OUTAGE = 5.0  # a failover or a quick restart is shorter
_PROBE_INTERVAL = 1.0
_PROBE_WAIT = 3.0
_MIN_ATTEMPT = 1.0  # a healthy node must have time to respond to the attempt that would open the breaker


class Breaker:
    """What the submissions of one client know about the coordinator."""

    def __init__(self, nodes: int):
        self._nodes = nodes
        self.after_fork()
        watch_forks(self)

    def after_fork(self) -> None:
        self._lock = threading.Lock()
        self._silent_since: float | None = None  # shared, so that calls with short deadlines add up
        self._failed_at = self._responded_at = 0.0
        self._last_error = ""
        self._down = False
        self._probing = False
        self._next_probe_at = 0.0

    @contextmanager
    def admit(self) -> Iterator[Permit]:
        """Enclose a submission, or reject it."""
        with self._lock:
            now, probes = time.monotonic(), self._down
            if probes and (self._probing or now < self._next_probe_at):
                raise self.rejection()
            if now - self._failed_at > _OUTAGE:  # nothing is known about the time between
                self._silent_since = None
            self._probing |= probes
        try:
            yield Permit(self, self._nodes if probes else 0)
        finally:
            if probes:
                with self._lock:
                    self._probing = False
                    self._next_probe_at = time.monotonic() + _PROBE_INTERVAL

    def rejection(self) -> Rejected:
        message = f"the coordinator has not responded for {_OUTAGE:g} s: {self._last_error}"
        hint = "retry later; this call has committed nothing"
        return Rejected("NOT_READY", message, {"cause": "coordinator_down", "hint": hint})

    def opens_in(self) -> float:
        since = self._silent_since
        return _OUTAGE if since is None else since + _OUTAGE - time.monotonic()

    def responded(self) -> None:
        with self._lock:
            self._responded_at = time.monotonic()
            self._silent_since = None
            self._down = False

    def failed(self, began: float, error: str) -> bool:
        """Record an attempt that got no sign of life, and return whether the coordinator is down."""
        with self._lock:
            now = self._failed_at = time.monotonic()
            self._last_error = error
            if self._silent_since is None:
                self._silent_since = max(began, self._responded_at)
            if not self._down and now - self._silent_since >= _OUTAGE:
                self._down = True
                self._next_probe_at = now + _PROBE_INTERVAL
            return self._down


class Permit:
    """One submission. A probe tries each node once, and continues as an ordinary call if one responds."""

    def __init__(self, breaker: Breaker, probes: int):
        self._breaker, self._probes = breaker, probes
        self._began: float | None = None  # of the current attempt, until it gets a sign of life
        self._probe_ends = time.monotonic() + _PROBE_WAIT

    def begin_attempt(self) -> float:
        """Return how long the attempt may take."""
        self._began = time.monotonic()
        return max(_MIN_ATTEMPT, self._probe_ends - self._began if self._probes else self._breaker.opens_in())

    def responded(self) -> None:
        self._probes, self._began = 0, None
        self._breaker.responded()

    def failed(self, error: str) -> Rejected | None:
        """Return the call's error, if it must give up."""
        if self._began is None:
            return None
        down = self._breaker.failed(self._began, error)
        self._probes = max(0, self._probes - 1) if time.monotonic() < self._probe_ends else 0
        return self._breaker.rejection() if down and not self._probes else None
