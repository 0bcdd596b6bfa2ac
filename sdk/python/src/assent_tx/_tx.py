"""One attempt of an interactive transaction, and the handles through which its function takes steps."""

import itertools
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from datetime import datetime
from typing import Any, Literal

from . import _json
from ._errors import Aborted, AlreadyJoined, OutcomeUnknown, Rejected, UsageError
from ._io import Coro, block, in_thread, spawn
from ._late_lock import Snapshot
from ._model import (
    Duration,
    Lock,
    Locks,
    Operation,
    View,
    abort_of,
    branches,
    is_decided,
    is_hazard,
    present,
    wire_locks,
    wire_operation,
)
from ._nodes import Nodes, Scope, Unanswered
from ._overload import NewWork
from ._settings import log
from ._steps import Step, StepCounter
from ._stop import Stop

TRANSACTION_HEADER = "Assent-Transaction"
CALL_HEADER = "Assent-Call"
_ROLLBACK_WAIT = 5.0  # after that, the coordinator times the transaction out
_COMPLETION_WAIT = 1.0  # a participant that is down must not block the callers
_SHORTEST_WAIT = 0.05  # a request with less time would only be cut off
_COMPLETED = b'{"wait":"completed"}'
_NO_WAIT = b'{"wait":"none"}'
_UNDO_WAIT = 90.0
_CHECK_INTERVAL = 1.0  # how often a transaction is checked for an abort
_STEP_GRACE = 1.0  # how long a function may handle the abort that a step raises, before it is stopped
_CANCELED_WAIT = 1.0  # how long a canceled call waits for its last request
_HOOK_WAIT = 60.0
_NO_RESULTS = (
    "the response lacks the step's results: they are too large or too deeply nested, "
    "or the step was retried after the commit"
)
NO_CONNECTION = "no connection to the own database became available in time: the pool may be too small"
FORGOTTEN = ("NOT_FOUND", "ID_EXPIRED")
_UNDONE = ("undone", "refused", "not_contacted", "dropped")


class Attempt:
    def __init__(self, nodes: Nodes, scope: Scope, id: str, joiner: str | None = None):
        self.id, self._nodes, self._scope = id, nodes, scope
        self.joiner = joiner  # the service of the own branch, if the transaction is a caller's
        self.sent_step = False
        self.call_tokens: list[str] = []  # of the request that a join serves
        self.has_written = False  # a key allows writes, a step has done more than read, or rows have changed
        self.db: Any = None
        self.snapshot: Snapshot | None = None  # of an own branch above READ COMMITTED
        self.counter: StepCounter | None = None  # of an own branch
        self.open = True  # the function has not returned
        self.view: View | None = None  # the latest that reported a decision
        self._numbers = itertools.count(1)
        self._pending: set[int] = set()
        self._named: tuple[View, float] | None = None  # the response to a begin that named the own branch, and its time
        self._failure: Aborted | Rejected | UsageError | None = None  # why the transaction can no longer commit
        self.stop = Stop()
        self.aborted = threading.Event()
        self._stop_at = self._commit_sent_at = 0.0

    async def request(
        self,
        verb: str,
        body: bytes | None = None,
        scope: Scope | None = None,
        until: Callable[[View], bool] | None = None,
        adds: NewWork | None = None,
    ) -> View:
        method, path = "POST" if verb else "GET", f"/v1/transactions/{self.id}/{verb}".rstrip("/")
        response = await self._nodes.request(
            scope or self._scope, method, path, body, id=self.id, until=until, adds=adds
        )
        view = response.get("transaction", response)
        if is_decided(view):
            self.view = view
        if self.abort() and not self.aborted.is_set():
            self._stop_at = time.monotonic() + (_STEP_GRACE if self._pending else 0)
            self.aborted.set()
        return response

    def abort(self) -> Aborted | None:
        """Return the abort that the coordinator has reported, if any."""
        return abort_of(self.view) if self.view else None

    def check_open(self) -> None:
        if not self.open:
            raise UsageError(f"transaction {self.id} was used after its function had returned")

    def check_locks(self, locks: list[View]) -> None:
        self.check_open()
        if error := self.snapshot and self.snapshot.refusal(locks):
            self._failure = error
            raise error
        self.has_written |= allow_writes(locks)

    def _check_not_failed(self) -> None:
        if failure := self.stop.reason or self.abort() or self._failure:
            raise failure

    def check_committable(self) -> None:
        self._check_not_failed()
        if self._pending:
            raise UsageError(
                f"transaction {self.id} is rolled back because a step was not awaited, or is still running"
            )

    def step[T](self, verb: str, name: str, items: list[Any], pick: Callable[[list[Any]], T]) -> Coro[T]:
        """Return a step. It counts as pending from now on, so that a forgotten await cannot go unnoticed."""
        self.check_open()
        number = next(self._numbers)
        # A join cannot know which numbers its caller uses. Its retry repeats the keys, and so adds nothing twice.
        key = {"step_key": f"own/{self.joiner}/{number}"} if self.joiner else {"step": number}
        body = _json.dumps({**key, name: items})
        self._pending.add(number)
        count = len(items) if name == "operations" else 0
        counter = self.counter if count else None
        counted = counter.begin() if counter else None

        async def take() -> T:
            try:
                self.check_open()
                if counter and counted:
                    await counter.count(counted)
                    self.check_open()
                return pick(await self._take(verb, body, count, counted) if items else [])
            finally:
                self._pending.discard(number)

        return take()

    async def _take(self, verb: str, body: bytes, count: int, counted: Step | None) -> list[Any]:
        self._check_not_failed()
        self.sent_step = True
        try:
            response = await self.request(verb, body, adds="step")
            results: list[Any] = response.get("results") or []
            if not self.abort() and (response.get("results_omitted") or len(results) != count):
                raise Unanswered(_NO_RESULTS)
        except Rejected as error:
            if self.joiner and error.reason == "STEP_CONFLICT":  # an earlier join added other work, which would commit
                self._failure = error
            if error.reason == "OVERLOADED":  # load must not decide which steps commit
                self._failure = error
            raise
        except BaseException as error:  # the step may take effect although the function sees an error
            self._failure = Aborted(self.id, "STEP_UNANSWERED", str(error) or "the step was canceled")
            if isinstance(error, Unanswered):
                raise self._failure from None
            raise
        if abort := self.abort():
            raise abort
        if counted and not response.get("read_only"):
            self.has_written = True
            if failure := counted.note_write():
                self._failure = failure
                raise failure
        return results

    async def claim_call(self, token: str, held: View, scope: Scope | None = None) -> bool:
        """Take the step whose key a call's token names, and return False if another service has taken it.

        The step only repeats a lock that is held. See docs/internals/savepoints.md.
        """
        self.sent_step = True
        try:
            await self.request("locks", _json.dumps({"step_key": f"call/{token}", "locks": [held]}), scope, adds="step")
        except Unanswered as error:
            raise error.rejection from None
        except Rejected as error:
            if error.reason == "STEP_CONFLICT":
                return False
            raise
        if abort := self.abort():
            raise abort
        return True

    def note_named_branch(self, response: View) -> None:
        """Note the response to a begin that carried the own branch, which was the first step."""
        self._named = response, time.monotonic()
        next(self._numbers)
        if is_decided(response):
            self.view = response

    def _stored_ticket(self, response: View, received_at: float) -> View:
        self._check_not_failed()
        match response:
            case {"state": "active", "tickets": [{"timeout_ms": int(timeout)} as ticket]}:
                elapsed = int((time.monotonic() - received_at) * 1000)
                return {**ticket, "timeout_ms": max(timeout - elapsed, 1)}
        raise Rejected("UNAVAILABLE", "the response to the begin lacks the ticket of the own branch")

    async def add_own_branch(self, operation: View) -> Any:
        """Lock the keys of an own branch, unless the begin has done so, and return its ticket."""
        if self._named:
            return self._stored_ticket(*self._named)
        if not self.joiner:
            return await self.step("operations", "operations", [operation], _first)
        step = _json.dumps({"step_key": f"own/{self.joiner}", "operations": [operation]})
        try:
            response = await self.request("operations", step, adds="step")
        except Unanswered as error:  # nothing is prepared, so the branch votes no if it exists
            raise error.rejection from None
        except Rejected as error:
            if error.reason == "STEP_CONFLICT":
                raise AlreadyJoined(f"{self.joiner} has already joined transaction {self.id}") from None
            raise
        if abort := self.abort():
            raise abort
        if not response.get("results"):
            raise OutcomeUnknown(self.id, _NO_RESULTS)
        return response["results"][0]

    async def await_connection(self, arrived: Future[Any]) -> None:
        """Wait for a connection while the transaction is active. Only the coordinator knows how long that is."""
        while (remaining := self._scope.remaining()) > 0:
            await self._nodes.io.wait(arrived, min(_CHECK_INTERVAL, remaining))
            if arrived.done():
                return
            try:
                view = await self.request("", scope=self._scope.within(min(_ROLLBACK_WAIT, self._scope.remaining())))
            except (Rejected, Unanswered) as error:
                if isinstance(error, Rejected) and error.reason in FORGOTTEN:
                    raise
                continue
            if view["state"] != "active":
                ended = self.abort() or Rejected("ALREADY_DECIDED", f"transaction {self.id} is {view['state']}")
                ended.add_note("it was waiting for a connection to the own database: the pool may be too small")
                raise ended
        raise TimeoutError(NO_CONNECTION)

    @contextmanager
    def watched(self, heartbeat_interval: float = _ROLLBACK_WAIT) -> Iterator[None]:
        """Send heartbeats, and stop the work after an abort. A join only reads, because its caller may be dead."""
        busy_until = 0.0

        async def tick() -> None:
            nonlocal busy_until
            if not self.abort() and time.monotonic() >= busy_until:
                busy_until = time.monotonic() + heartbeat_interval - _CHECK_INTERVAL  # a silent node gets fewer
                await self._check()
                busy_until = 0.0
            if self.aborted.is_set() and time.monotonic() >= self._stop_at and (abort := self.abort()):
                self.stop.request(abort)

        cancel = self._nodes.io.every(min(heartbeat_interval, _CHECK_INTERVAL), tick)
        try:
            yield
        finally:
            cancel()

    async def _check(self) -> None:
        if self.open and not self.joiner and self._scope.remaining() <= 0:  # the commit would not be sent
            self.stop.request(Rejected("UNAVAILABLE", "the deadline has passed"))
            self.aborted.set()
            await self.rollback()
            return
        with suppress(Rejected, Unanswered):
            await self.request("" if self.joiner else "heartbeat", scope=self._scope.within(_ROLLBACK_WAIT))

    async def send_last(self, verb: str, body: bytes | None = None) -> None:
        """End a transaction whose caller has given up on a request, so that it does not keep its idempotency key."""
        sent: Future[None] = Future()

        async def send() -> None:
            try:
                await self.request(verb, body, self._scope.within(_ROLLBACK_WAIT))
            except (Rejected, Unanswered) as error:
                log.debug("cannot send the %s of transaction %s: %s", verb, self.id, error)
            finally:
                sent.set_result(None)

        start = spawn if self._nodes.io.is_async else in_thread
        start(send())
        await self._nodes.io.wait(sent, _CANCELED_WAIT)

    async def commit(self, wait: Literal["decided"] | None) -> None:
        """Request the commit. Without `wait`, the node gives the participants a second to apply it."""
        self._commit_sent_at = time.monotonic()
        try:
            await self.request("commit", _json.dumps(present(wait=wait)), until=is_decided)
        except Rejected:
            raise
        except BaseException as error:
            await self.send_last("commit", _NO_WAIT)  # the request may not have arrived
            if isinstance(error, Exception):
                raise OutcomeUnknown(self.id, str(error)) from None
            error.add_note(f"the commit of transaction {self.id} was requested, and its outcome is unknown")
            raise
        if abort := self.abort():
            raise abort

    async def await_completion(self) -> None:
        """Finish the wait for the participants if the node has cut it short, so that the caller reads its writes."""
        with suppress(Exception):  # it is committed either way
            if self.view and (left := completion_wait_left(self.view, self._commit_sent_at)):
                await self.request("commit", _COMPLETED, self._scope.within(left))

    async def await_committed(self, service: str | None, deadline: float | None) -> bool:
        """Wait until the own branch has applied the commit, and return whether it is known to have."""
        scope = self._scope.within(_HOOK_WAIT)
        scope.deadline = deadline or scope.deadline

        def state(view: View) -> str | None:
            return next((b["state"] for b in branches(view) if b["service"] == service and not b.get("action")), None)

        def settled(view: View) -> bool:
            return state(view) in ("committed", "hazard") or view["state"] == "committed"

        assert self.view
        try:
            view = self.view if settled(self.view) else await self.request("", scope=scope, until=settled)
        except (Rejected, Unanswered) as error:  # only transactions that have ended without a hazard are forgotten
            return (error if isinstance(error, Rejected) else error.rejection).reason in FORGOTTEN
        except Exception:  # such as a time limit that a signal handler raises, which must not pass for an abort
            return False
        return state(view) == "committed"

    async def _call_may_have_written(self, held: View) -> bool:
        scope = self._scope.within(_ROLLBACK_WAIT)
        try:
            for token in self.counter.call_tokens() if self.counter else ():
                if not await self.claim_call(token, held, scope):
                    return True
        except Aborted, Rejected:
            return True
        return False

    async def abort_join(self, held: View | None) -> None:
        """Keep the caller from committing without this join, even if it ignores the error.

        `held` is a lock of the branch if that branch votes no by itself. The vote is enough, and lets a retry of the
        request join, unless this attempt has left work that would commit with the retry.
        """

        async def abort() -> None:
            if held and not self.sent_step and not await self._call_may_have_written(held):
                return
            scope = self._scope.within(_ROLLBACK_WAIT)
            try:
                await self.request("rollback", scope=scope)
            except Rejected as error:
                if error.reason != "NOT_OWNER":
                    raise
                # A second own branch aborts the transaction, and a first one that is never prepared votes no.
                lock = {"key": f"assent-abort/{self.id}", "mode": "shared"}
                operation = {"service": self.joiner, "when": "own", "locks": [lock]}
                step = {"step_key": f"own/{self.joiner}/abort", "operations": [operation]}
                await self.request("operations", _json.dumps(step), scope)

        try:
            await self._nodes.io.shield(abort())
        except (Rejected, Unanswered) as error:
            log.warning("cannot abort transaction %s, which %s failed to join: %s", self.id, self.joiner, error)

    async def rollback(self) -> None:
        try:
            await self._nodes.io.shield(self.request("rollback", scope=self._scope.within(_ROLLBACK_WAIT)))
        except (Rejected, Unanswered) as error:
            log.debug("cannot roll back transaction %s: %s", self.id, error)

    async def explain_end(self, message: str) -> Aborted | Rejected:
        """Return the error for a transaction that the database reports as ended."""
        return await self.find_abort() or Rejected("ALREADY_DECIDED", message)

    async def find_abort(self) -> Aborted | None:
        with suppress(Rejected, Unanswered):
            await self.request("")
        return self.abort()

    async def await_undone(self, deadline: float | None) -> bool:
        """Wait until the actions of the aborted transaction are undone, and return whether a retry is safe."""
        scope = self._scope.within(_UNDO_WAIT)
        scope.deadline = min(scope.deadline, deadline or scope.deadline)

        def settled(view: View) -> bool:
            undone = (b.get("when") != "before_commit" or b.get("state") in _UNDONE for b in branches(view))
            return is_hazard(view) or all(undone)

        assert self.view
        try:
            view = self.view if settled(self.view) else await self.request("", scope=scope, until=settled)
        except (Rejected, Unanswered) as error:  # only transactions that have ended without a hazard are forgotten
            return (error if isinstance(error, Rejected) else error.rejection).reason in FORGOTTEN
        return not is_hazard(view)


def completion_wait_left(view: View, sent_at: float) -> float:
    """Return how much longer to wait for the participants, after the response to a request that was sent at `sent_at`.

    The node's wait and the client's share one second. It begins at the request, or at a later decision.
    """
    if view["state"] != "committing":
        return 0
    waited = time.monotonic() - sent_at
    if decided_at := view.get("decided_at"):  # the node's clock may be ahead
        waited = min(waited, max(0, time.time() - datetime.fromisoformat(decided_at).timestamp()))
    left = _COMPLETION_WAIT - waited
    return left if left >= _SHORTEST_WAIT else 0


def allow_writes(locks: list[View]) -> bool:
    return any(lock["mode"] != "shared" for lock in locks)


def _nothing(_: list[Any]) -> None:
    return None


def _first(results: list[Any]) -> Any:
    return results[0]


class _Handle[DB]:
    def __init__(self, attempt: Attempt):
        self._attempt = attempt

    @property
    def id(self) -> str:
        """The transaction's id. Each retry of the function has a new one."""
        return self._attempt.id

    @property
    def db(self) -> DB:
        """The own branch's session or connection. Work on any other is outside the transaction."""
        self._attempt.check_open()
        db: DB = self._attempt.db
        if db is None:
            raise UsageError("the transaction has no own branch: create the client with own=")
        return db

    def headers(self) -> dict[str, str]:
        """Return the HTTP headers that let a called service `join` the transaction.

        Call this for each request, where you send it. If the service writes, a rollback of the own branch to a
        savepoint from before that place fails the transaction with `UsageError`.
        """
        attempt = self._attempt
        attempt.check_open()
        tokens = attempt.call_tokens + ([attempt.counter.begin_call()] if attempt.counter else [])
        return {TRANSACTION_HEADER: self.id} | ({CALL_HEADER: ",".join(tokens)} if tokens else {})

    def _do[T](self, pick: Callable[[list[Any]], T], *operations: Operation) -> Coro[T]:
        return self._attempt.step("operations", "operations", [wire_operation(op) for op in operations], pick)

    def _lock(self, service: str | Mapping[str, Locks], locks: tuple[str | Lock, ...]) -> Coro[None]:
        if locks and not isinstance(service, str):
            raise UsageError("lock takes either a service and its keys, or one mapping from services to their keys")
        by_service: Mapping[str, Locks] = {service: locks} if isinstance(service, str) else service
        items = [{"service": name} | lock for name, keys in by_service.items() for lock in wire_locks(keys) or ()]
        self._attempt.check_locks(items)
        return self._attempt.step("locks", "locks", items, _nothing)


class Tx[DB](_Handle[DB]):
    """A running transaction, valid until its function returns.

    A step raises `Rejected` if it changed nothing, and the function may then continue. After `Aborted`, or the
    reason `OVERLOADED`, the transaction does not commit even if the function catches the error.

    In an own branch, a rollback to a savepoint around a step fails the transaction with `UsageError`, unless the step
    only locks or reads. To notice that, such a step runs a statement on the branch's connection.
    """

    @property
    def aborted(self) -> threading.Event:
        """Set once the transaction is known to have aborted. A thread cannot be canceled, so check it in long work."""
        return self._attempt.aborted

    def now(self, service: str, payload: Any, *, locks: Locks = ()) -> Any:
        """Lock the keys, execute an operation and return its result. The service must support `execute`.

        Operations that were deferred at the same service run first.
        """
        return block(self._do(_first, Operation(service, payload, locks=locks, when="now")))

    def defer(self, service: str, payload: Any, *, locks: Locks = ()) -> None:
        """Lock the keys, and run an operation at the commit, or before the next `now` at the same service.

        Until then, direct reads, `db` and other services see the old data, also if they use the same database. If any
        of them may use the data, write with `now`.
        """
        block(self._do(_nothing, Operation(service, payload, locks=locks)))

    def act(self, service: str, action: str, payload: Any, *, locks: Locks = ()) -> Any:
        """Run an action and return its result. It is undone if the transaction aborts."""
        return block(self._do(_first, Operation(service, payload, locks=locks, action=action, when="now")))

    def after_commit(
        self, service: str, action: str, payload: Any, *, order: str | None = None, delay: Duration | None = None
    ) -> None:
        """Run an action if and only if the transaction commits. Those with the same `order` run in commit order."""
        op = Operation(service, payload, action=action, when="after_commit", order=order, delay=delay)
        block(self._do(_nothing, op))

    def lock(self, service: str | Mapping[str, Locks], *locks: str | Lock) -> None:
        """Lock keys without running an operation.

        A mapping locks keys at several services in one step: `tx.lock({"db-1": shared("accounts"), "db-2": ["a"]})`.

        Above READ COMMITTED, `db` has taken its snapshot by now. A new key of its service would not protect its reads,
        so the transaction fails with `UsageError`. Name that key in the transaction's `locks`.
        """
        block(self._lock(service, locks))

    def do(self, *operations: Operation) -> list[Any]:
        """Add several operations in one step. Each has a result, which is None unless it runs now."""
        return block(self._do(list, *operations))


class AsyncTx[DB](_Handle[DB]):
    """Like `Tx`, with steps that must be awaited. If one is not, the transaction is rolled back.

    An abort cancels the function, as `asyncio.timeout` would.
    """

    def now(self, service: str, payload: Any, *, locks: Locks = ()) -> Coro[Any]:
        """See `Tx.now`."""
        return self._do(_first, Operation(service, payload, locks=locks, when="now"))

    def defer(self, service: str, payload: Any, *, locks: Locks = ()) -> Coro[None]:
        """See `Tx.defer`."""
        return self._do(_nothing, Operation(service, payload, locks=locks))

    def act(self, service: str, action: str, payload: Any, *, locks: Locks = ()) -> Coro[Any]:
        """See `Tx.act`."""
        return self._do(_first, Operation(service, payload, locks=locks, action=action, when="now"))

    def after_commit(
        self, service: str, action: str, payload: Any, *, order: str | None = None, delay: Duration | None = None
    ) -> Coro[None]:
        """See `Tx.after_commit`."""
        op = Operation(service, payload, action=action, when="after_commit", order=order, delay=delay)
        return self._do(_nothing, op)

    def lock(self, service: str | Mapping[str, Locks], *locks: str | Lock) -> Coro[None]:
        """See `Tx.lock`."""
        return self._lock(service, locks)

    def do(self, *operations: Operation) -> Coro[list[Any]]:
        """See `Tx.do`."""
        return self._do(list, *operations)
