"""Requests to the coordinator: failover, retries, and what a failure proves."""

import random
import re
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

import httpx2

from . import _json
from ._breaker import Admitted, Breaker
from ._errors import Rejected, UsageError
from ._idempotency import replays
from ._io import IO, BlockingIO, in_thread
from ._model import View
from ._overload import NewWork, OverloadRetries, RetryBudget
from ._settings import Settings, log

_PATIENCE = 3.0  # how long a node may be silent at first
_HEALTH_WAIT = 1.0  # how long a health check may take, and the least time between two
_STRAGGLER_WAIT = 0.25  # how long the other endpoints get once one has named its cluster
_KEY_MARGIN = 1.0  # the least time that another wait for an idempotency key needs
MAX_BACKOFF = 0.5

# Rejections that follow from the transaction's id or record, and so apply to earlier attempts too.
_FINAL = {
    "INVALID_ID",
    "ID_CONFLICT",
    "IDEMPOTENCY_KEY_HAZARD",
    "ALREADY_COMMITTED",
    "ONE_PHASE_PENDING",
    "NOT_INTERACTIVE",
    "STEP_CONFLICT",
    "COMMIT_ASKED",
}
# The only reasons with a 5xx status that prove that the attempt had no effect.
_NEVER_ACCEPTED = {"OVERLOADED", "NOT_READY", "NOT_LEADER", "UPGRADE_PENDING", "HISTORY_INCOMPLETE", "CLUSTER_HELD"}


class Unanswered(Exception):
    """A request got no definite response, and may have taken effect."""

    def __init__(self, message: str, rejection: Rejected | None = None):
        super().__init__(message)
        self.rejection = rejection or Rejected("UNAVAILABLE", message)
        """What to report if the request's effect does not matter."""


@dataclass(slots=True)
class Scope:
    """What the requests of one transaction share."""

    deadline: float
    headers: Mapping[str, str] = field(default_factory=dict)
    cluster: str | None = None
    """Set once a cluster may know the transaction, which must then go to no other."""
    hold: float = 2.0
    """How long a node may hold a request. A long wait becomes a series of requests."""
    sent: bool = False
    """Whether a request may have reached a node."""
    fail_fast: Admitted | None = None
    """Set while a request of a local commit is sent that must not wait for an outage to end."""

    def within(self, seconds: float) -> "Scope":
        return Scope(time.monotonic() + seconds, self.headers, self.cluster)

    def remaining(self) -> float:
        return self.deadline - time.monotonic()


@dataclass(slots=True)
class _Failure:
    """How an attempt failed."""

    message: str
    rejection: Rejected | None = None
    taken: bool = False  # it may have had an effect
    retry: bool = True
    move: bool = True  # use the next node
    silent: bool = False
    held: bool = False  # the node held the request for as long as it was allowed to
    alive: bool = False  # the coordinator is working, although the request has not succeeded
    wait: float = 0
    margin: float = 0  # how much time must be left for a retry


class Nodes:
    """The endpoints of one cluster. Its state only guides requests, so threads may race on it."""

    def __init__(self, settings: Settings, io: IO):
        self.io, self._settings, self._urls = io, settings, settings.endpoints
        self._index = 0
        self._cluster: str | None = None
        self._clusters: dict[str, str] = {}  # by endpoint; absent if it must be asked
        self._budget = RetryBudget()
        self.breaker = Breaker(len(self._urls))
        self._next_health_check = 0.0

    async def request(
        self,
        scope: Scope,
        method: str,
        path: str,
        body: bytes | None = None,
        *,
        id: str | None = None,
        key: str | None = None,
        until: Callable[[View], bool] | None = None,
        adds: NewWork | None = None,
        await_upgrade: bool = True,
    ) -> View:
        """Repeat a request until it gets a 200 that is about the transaction `id` and satisfies `until`.

        The committed holder of the idempotency key `key` may stand in for that transaction.

        Raises Rejected if no attempt had an effect, and Unanswered if one may have had.
        """
        taken, backoff, patience = False, 0.01, _PATIENCE
        failure = _Failure("the deadline has passed")
        overload = OverloadRetries(self._budget, adds, fail_fast=bool(scope.fail_fast))
        while (remaining := scope.remaining()) > 0:
            timeout = min(patience, remaining)
            if scope.fail_fast:
                timeout = min(timeout, scope.fail_fast.begin_attempt())
            if self._cluster is None:
                await self._identify(timeout)
            index, cluster = self._index, scope.cluster or self._cluster
            try:
                outcome = await self._attempt(
                    self._urls[index], cluster, scope, timeout, method, path, body, id, key, until
                )
            except BaseException:  # such as a cancellation, or a time limit that a signal handler raises
                self._suspect(index)
                raise
            if scope.fail_fast and (not isinstance(outcome, _Failure) or outcome.alive):
                scope.fail_fast.responded()
            if not isinstance(outcome, _Failure):
                scope.cluster = cluster
                if adds:
                    self._budget.earn()
                return outcome
            failure = outcome
            log.debug("%s %s failed: %s", method, path, failure.message)
            if failure.taken:
                taken, scope.cluster = True, cluster
            if failure.held or (failure.silent and timeout < _PATIENCE):
                self._suspect(index)
            elif failure.move and self._index == index:
                self._index = (index + 1) % len(self._urls)
            if scope.fail_fast and not failure.alive and (outage := scope.fail_fast.failed(failure.message)):
                failure.rejection = outage
                break
            if not await_upgrade and failure.rejection and failure.rejection.reason == "UPGRADE_PENDING":
                break
            if failure.silent:
                patience = min(patience * 1.5, 30)
            pause = max(failure.wait, random.uniform(backoff / 2, backoff))
            if failure.rejection and overload.applies(failure.rejection):
                paced = overload.next(scope.remaining(), failure.rejection, failure.wait, taken)
                if paced is None:
                    break
                pause = paced
            if not failure.retry or pause + failure.margin >= scope.remaining():
                break
            await self.io.sleep(pause)
            backoff = min(backoff * 2, MAX_BACKOFF)
        rejection = failure.rejection
        if taken and not (rejection and rejection.reason in _FINAL):
            raise Unanswered(failure.message, rejection)
        raise rejection or Rejected("UNAVAILABLE", failure.message)

    def _suspect(self, index: int) -> None:
        """Leave a node at which a request ran out of time, but only for one that passes a health check.

        The request may have been waiting for a lock, and the next node may be the frozen one.
        """
        now = time.monotonic()
        if len(self._urls) > 1 and self._index == index and now >= self._next_health_check:
            self._next_health_check = now + _HEALTH_WAIT
            in_thread(self._move_to_healthy(index))  # the caller's event loop may end with its call

    async def _move_to_healthy(self, index: int) -> None:
        for offset in range(1, len(self._urls)):
            other = (index + offset) % len(self._urls)
            if await self._is_healthy(self._urls[other]):
                if self._index == index:
                    self._index = other
                return

    async def _is_healthy(self, url: str) -> bool:
        io = BlockingIO(self._settings.tls)
        try:
            response = await io.send(httpx2.Request("GET", url + "/readyz", extensions=_timeouts(_HEALTH_WAIT)))
        except (httpx2.RequestError, OSError):
            return False
        finally:
            await io.close()
        return not response.is_server_error

    async def _attempt(
        self,
        url: str,
        cluster: str | None,
        scope: Scope,
        timeout: float,
        method: str,
        path: str,
        body: bytes | None,
        id: str | None,
        key: str | None,
        until: Callable[[View], bool] | None,
    ) -> View | _Failure:
        if cluster is None or self._clusters.get(url) != cluster:
            if failure := await self._probe(url, timeout):
                return failure
            if cluster is None:
                return _Failure("no node was reachable", move=False)
            if self._clusters.get(url) != cluster:
                return self._other_cluster(url, cluster, scope)
        headers = {
            "Assent-Cluster": cluster,
            "Assent-Timeout": f"{max(10, int(1000 * min(scope.hold, 0.8 * timeout)))}ms",
            **scope.headers,
            **self._settings.credentials(),
        }
        if body is not None:
            headers["Content-Type"] = "application/json"
        scope.sent = True
        response = await self._send(url, method, path, headers, body, timeout)
        if isinstance(response, _Failure):
            return response
        responder = response.headers.get("Assent-Cluster")
        if responder and responder != cluster:
            self._clusters[url] = responder
            failure = self._other_cluster(url, cluster, scope)
            failure.taken = response.status_code != 421
            return failure
        view = _object(response.content)
        if response.status_code != 200:
            failure = _failure_of(url, response, view)
            for detail in _details(view):  # a request that times out reports the state, which may be enough
                if response.status_code == 504 and until and detail.get("id") == id:
                    if until(detail):
                        return detail
                    failure.alive = True
            return failure
        about = view.get("transaction", view)
        requested = not id or (isinstance(about, dict) and about.get("id") == id) or replays(view, key)
        if not responder or not view or not requested:
            return _Failure(f"the response from {url} is not the coordinator's", taken=True)
        if until and not until(view):
            return _Failure(f"the transaction is still {view.get('state')}", taken=True, move=False, alive=True)
        return view

    async def _send(
        self,
        url: str,
        method: str,
        path: str,
        headers: Mapping[str, str],
        body: bytes | None,
        timeout: float,
    ) -> httpx2.Response | _Failure:
        request = httpx2.Request(method, url + path, headers=headers, content=body, extensions=_timeouts(timeout))
        try:
            return await self.io.send(request)
        except (httpx2.RequestError, OSError) as error:
            self._clusters.pop(url, None)  # another process may take over the address
            return _Failure(
                f"{url}: {str(error) or type(error).__name__}",
                taken=not isinstance(error, httpx2.ConnectError | httpx2.ConnectTimeout),
                silent=isinstance(error, httpx2.TimeoutException),
            )

    async def _probe(self, url: str, timeout: float) -> _Failure | None:
        """Ask an endpoint for its cluster, without the token."""
        self._settings.credentials()  # reloads the CAs and the client certificate
        response = await self._send(url, "GET", "/v1/cluster", {}, None, timeout)
        if isinstance(response, _Failure):
            return _Failure(response.message, silent=response.silent)
        if not (cluster := response.headers.get("Assent-Cluster")):
            return _Failure(f"{url} responded with status {response.status_code}, and did not name its cluster")
        self._clusters[url] = cluster
        return None

    async def _identify(self, timeout: float) -> None:
        async def probe(url: str) -> bool:
            return await self._probe(url, timeout) is None

        try:
            await self.io.race(map(probe, self._urls), _STRAGGLER_WAIT)
        finally:  # also after a cancellation, or every short call would wait for a frozen endpoint again
            self._choose_cluster()

    def _choose_cluster(self) -> None:
        found = dict(self._clusters)
        if len(set(found.values())) > 1:
            listed = ", ".join(f"{url} to {cluster}" for url, cluster in found.items())
            raise UsageError(f"the endpoints belong to different clusters: {listed}")
        if found and self._cluster is None:
            url = random.choice(list(found))  # spreads the clients over the nodes
            self._index, self._cluster = self._urls.index(url), found[url]

    def _other_cluster(self, url: str, cluster: str, scope: Scope) -> _Failure:
        found = {self._clusters.get(each) for each in self._urls}
        if len(found) == 1 and None not in found:  # all endpoints have moved, and new transactions follow them
            (self._cluster,) = found
        message = f"{url} belongs to the cluster {self._clusters.get(url)}, not to {cluster}"
        hopeful = cluster in found or None in found or (scope.cluster is None and len(found) == 1)
        return _Failure(message, Rejected("WRONG_CLUSTER", message), retry=hopeful)


def _timeouts(seconds: float) -> dict[str, Any]:
    return {"timeout": dict.fromkeys(("connect", "read", "write", "pool"), seconds)}


def _object(body: bytes) -> View:
    try:
        value = _json.loads(body)
    except ValueError:
        return {}
    return value if isinstance(value, dict) else {}


def _details(status: View) -> list[View]:
    details: Any = status.get("details")
    return [detail for detail in details if isinstance(detail, dict)] if isinstance(details, list) else []


def _failure_of(url: str, response: httpx2.Response, body: View) -> _Failure:
    status = response.status_code
    info = next((detail for detail in _details(body) if detail.get("domain") == "assent"), {})
    failure = _Failure(f"{url} responded with status {status}", taken=True, move=502 <= status <= 504)
    if reason := info.get("reason"):
        failure.rejection = Rejected(reason, body.get("message", ""), info.get("metadata"))
        failure.held = status == 504
        failure.alive = status < 500
        failure.message = str(failure.rejection)
        failure.taken = status >= 500 and reason not in _NEVER_ACCEPTED
    failure.retry = status in (408, 425, 429) or reason == "STEP_PENDING" or (status >= 500 and reason != "INTERNAL")
    if in_use := reason == "IDEMPOTENCY_KEY_IN_USE":
        # An attempt that the deadline cuts off would turn this rejection into an unknown outcome.
        failure.retry, failure.margin = True, _KEY_MARGIN
    after = _retry_after(response, body)
    failure.wait = after if status == 429 or in_use else min(after, 0.25)  # elections are quick
    return failure


def _retry_after(response: httpx2.Response, body: View) -> float:
    """Return the requested delay, or 0. The body of a 429 is more precise than the header."""
    details = _details(body) if response.status_code == 429 else []
    for detail in details:
        if delay := re.fullmatch(r"(\d+(\.\d+)?)s", str(detail.get("retryDelay"))):
            return float(delay[1])
    header = response.headers.get("Retry-After", "")
    return int(header) if header.isdecimal() else 0
