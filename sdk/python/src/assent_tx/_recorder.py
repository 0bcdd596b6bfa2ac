"""Clients for unit tests, which record local commits instead of submitting them."""

import functools
import ssl
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, NoReturn

from ._added import snapshot
from ._client import AsyncClient, Client, _BaseClient
from ._errors import Aborted, Refusal, Rejected, UsageError
from ._idempotency import Replayed, key_of
from ._ids import new_id
from ._io import IO
from ._local_commit import CommitOptions, Deciding, LocalCommit
from ._model import Duration, KeyOutcome, Operation, Transaction, View, transaction_of
from ._nodes import Nodes
from ._protocol import LocalSettings, Protocol
from ._reserve_first import ENDED, WROTE_NOTHING, ReserveFirst
from ._traces import lacks_savepoint


@dataclass(frozen=True, slots=True)
class Recorded:
    """What a local commit would have submitted."""

    service: str
    operations: Sequence[Operation]
    idempotency_key: str | None
    labels: Mapping[str, str]


class _NoNodes(Nodes):
    def __init__(self, io: IO):
        self.io = io

    async def request(self, *_: Any, **__: Any) -> NoReturn:
        raise UsageError("a recorder supports only local commits and outcome(): use assent_tx.testing.Coordinator")


class _Recording(Protocol):
    def __init__(self, io: IO, respond: Callable[[Operation], Any] | None):
        super().__init__(_NoNodes(io), None, None, LocalSettings())
        self.respond = respond or (lambda _: None)
        self.submissions: list[Recorded] = []
        self.by_key: dict[str | None, tuple[Recorded, View]] = {}
        self.omitted: set[str] = set()
        self._since = datetime.now(UTC)

    async def outcome(self, key: str, deadline: Duration) -> KeyOutcome:
        if holder := self.by_key.get(key_of({"idempotency_key": key})):
            return KeyOutcome("committed", transaction_of(holder[1]), self._since)
        return KeyOutcome("no_record", None, self._since)


class _Rehearsal(LocalCommit):
    _rehearsal = True

    def __init__(self, recording: _Recording, local: Deciding, service: str, options: CommitOptions):
        super().__init__(recording, local, service, options)
        self._recording = recording

    async def _check_constraints(self) -> None:
        if self._local.added.dialect == "postgresql":  # the test's transaction must go on deferring them
            await self._execute("SAVEPOINT assent_checked")
            await super()._check_constraints()
            await self._execute("ROLLBACK TO SAVEPOINT assent_checked")

    async def _submit(self, operations: list[Operation], options: dict[str, Any]) -> View:
        key = key_of(options)
        if not operations and not key:
            raise Rejected("EMPTY_OPERATIONS", "the transaction has no operations", {"field": "operations"})
        self._recorded = Recorded(self._service, snapshot(operations), key, dict(options.get("labels") or {}))
        if holder := self._recording.by_key.get(key):
            if holder[0].operations != self._recorded.operations:
                raise Rejected("IDEMPOTENCY_KEY_CONFLICT", f"the key {key!r} was used with other operations")
            raise Replayed(transaction_of(holder[1], replayed=True))
        self._view: View = {"id": new_id(), "state": "preparing", "idempotency_key": key}
        self._view |= {"labels": self._recorded.labels, "branches": self._branches()}
        return self._view

    def _branches(self) -> list[View]:
        """Return one branch for each action, and one for all other operations of a service."""
        branches: dict[object, View] = {}
        omitted, self._recording.omitted = self._recording.omitted, set()
        for index, op in enumerate(self._recorded.operations):
            try:
                result = None if op.when == "after_commit" else self._recording.respond(op)
            except Refusal as refusal:
                reason = "ACTION_REFUSED" if op.action else "VOTED_NO"
                id = self._view["id"]
                earlier = self._recorded.operations[:index]
                alike = sum(other.service == op.service and bool(other.action) == bool(op.action) for other in earlier)
                retry, position = refusal.retryable, None if refusal.retryable else alike
                raise Aborted(id, reason, refusal.reason, op.service, retry, refusal.code, position) from None
            if op.action:
                branches[index] = {"service": op.service, "state": "done", "action": op.action, "result": result}
            else:
                branch = branches.setdefault(op.service, {"service": op.service, "state": "prepared", "results": []})
                branch["results"].append(result)
        return [_without_results(each) if each["service"] in omitted else each for each in branches.values()]

    async def _mark(self, view: View) -> None:
        self._local.added.check_complete()

    async def _decide(self, failure: Exception | None) -> Transaction:
        if failure:
            raise failure
        view = self._view | {"state": "committed"}
        self._recording.submissions.append(self._recorded)
        if self._recorded.idempotency_key:
            self._recording.by_key[self._recorded.idempotency_key] = self._recorded, view
        return transaction_of(view)


def _without_results(branch: View) -> View:
    kept = {name: value for name, value in branch.items() if name not in ("result", "results")}
    return kept | {"results_omitted": True}


class _ReservingRehearsal(_Rehearsal, ReserveFirst):
    async def _connect(self) -> None:
        await self._local.begin(None)

    async def _mark(self, view: View) -> None:
        await super()._mark(view)
        await self._local.run(self._check_as_the_mark_would)

    def _check_as_the_mark_would(self) -> None:
        local = self._local
        if local.added.dialect == "postgresql":
            ((id,),) = local.execute("SELECT pg_current_xact_id_if_assigned()::text")
            if id is None:
                raise UsageError(WROTE_NOTHING)
        elif local.added.dialect in ("mysql", "mariadb"):
            try:
                local.execute("RELEASE SAVEPOINT assent_begun")
            except Exception as error:
                if lacks_savepoint(error):
                    raise UsageError(ENDED) from error
                raise


class _BaseRecorder(_BaseClient[Any]):
    submissions: list[Recorded]
    """Those of the local transactions that have committed, in order."""

    def __init__(self, respond: Callable[[Operation], Any] | None = None):
        """`respond` returns an operation's result, or raises `Refusal` to abort the transaction."""
        self._io = self._io_class(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
        self._protocol = self._recording = _Recording(self._io, respond)
        self._local_commit = functools.partial(_Rehearsal, self._protocol)
        self._reserve_first = functools.partial(_ReservingRehearsal, self._protocol)
        self.submissions = self._protocol.submissions

    def omit_next_results(self, service: str) -> None:
        """Make the next submission's response lack the results of a service."""
        self._recording.omitted.add(service)


class Recorder(_BaseRecorder, Client[Any]):
    """Replaces a `Client` in a unit test. It contacts nothing, and records what local commits would have submitted.

    The local work runs and commits as usual, also inside the test's own transaction. A repeated key raises `Replayed`.
    """


class AsyncRecorder(_BaseRecorder, AsyncClient[Any]):
    """Like `Recorder`, in place of an `AsyncClient`."""
