"""Bounds the retries of requests that are rejected with OVERLOADED. The rule is in docs/reference/errors.md."""

import math
import random
import threading
import time
from typing import Literal

from ._errors import Rejected
from ._io import watch_forks

_MAX_TOKENS = 100
_TOKENS_PER_SECOND = 2
_TOKENS_PER_ACCEPTED = 0.1
_MIN_BACKOFF = 0.1
_MAX_BACKOFF = 5.0
_MAX_STEP_BACKOFF = 2.0  # the total after which a step is given up, because its transaction holds locks
_MARGIN = 0.1  # the least time that a retry needs; one that the deadline cuts off has an unknown outcome

type NewWork = Literal["transaction", "step"]
"""The work that a request adds. Only requests that add some are given up under overload."""


class RetryBudget:
    """A token bucket for each overloaded service. The empty name stands for the coordinator.

    All buckets fill at the same rate, so each is stored as the total income at which it is full again.
    """

    def __init__(self) -> None:
        self._accepted = 0
        self._full_at: dict[str, float] = {}
        self.after_fork()
        watch_forks(self)

    def after_fork(self) -> None:
        self._lock = threading.Lock()

    def earn(self) -> None:
        """Record that the coordinator has accepted new work."""
        with self._lock:
            self._accepted += 1

    def spend(self, service: str) -> bool:
        """Take a token for one retry, and return whether there was one."""
        with self._lock:
            income = time.monotonic() * _TOKENS_PER_SECOND + self._accepted * _TOKENS_PER_ACCEPTED
            full_at = max(self._full_at.get(service, income), income) + 1
            if full_at > income + _MAX_TOKENS:
                return False
            self._full_at = {name: at for name, at in self._full_at.items() if at > income}
            self._full_at[service] = full_at
            return True


class OverloadRetries:
    """Paces the retries of one request."""

    def __init__(self, budget: RetryBudget, work: NewWork | None, *, fail_fast: bool = False):
        self._budget = budget
        self._work = work
        self._fail_fast = fail_fast
        self._backoff = 0.0
        self._waited = 0.0

    def applies(self, rejected: Rejected) -> bool:
        """A step that is rejected without a service is exempt: it may only be waiting for other steps."""
        if rejected.reason != "OVERLOADED":
            return False
        if self._fail_fast or self._work == "transaction":
            return True
        return self._work == "step" and "service" in rejected.metadata

    def next(self, remaining: float, rejected: Rejected, retry_after: float, maybe_accepted: bool) -> float:
        """Return the delay before the next attempt, which is infinite to give up.

        A request that may have been accepted is not given up, because only a retry can reveal its outcome.
        A local commit that fails fast is the exception: it cannot commit without its mark.
        """
        if self._fail_fast and rejected.metadata.get("cause") == "service_down":
            return math.inf
        self._backoff = max(retry_after, _MIN_BACKOFF, min(2 * self._backoff, _MAX_BACKOFF))
        delay = self._backoff * random.uniform(1, 1.5)
        if maybe_accepted and not self._fail_fast:
            return delay
        too_late = remaining < delay + _MARGIN
        held_too_long = (self._work == "step" or self._fail_fast) and self._waited >= _MAX_STEP_BACKOFF
        if too_late or held_too_long or not self._budget.spend(rejected.metadata.get("service", "")):
            return math.inf
        self._waited += delay
        return delay
