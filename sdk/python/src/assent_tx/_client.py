"""The clients."""

import functools
import inspect
import ssl
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Any, Concatenate, Self, Unpack, cast

from ._annotations import signature_of
from ._database import Database
from ._errors import UsageError
from ._io import IO, AsyncIO, BlockingIO, Coro, block
from ._local_commit import LocalCommit
from ._model import Duration, KeyOutcome, Locks, Operation, Transaction, lock_list
from ._nodes import Nodes
from ._protocol import KeyedRunOptions, Labels, LocalSettings, Protocol, RunOptions, SubmitOptions, Trace, check_options
from ._reserve_first import ReserveFirst
from ._return_early import BackgroundChecks
from ._settings import Settings
from ._tx import AsyncTx, Tx


class _BaseClient[DB]:
    _io_class: Callable[[ssl.SSLContext], IO]
    _background: BackgroundChecks | None = None

    def __init__(
        self,
        endpoints: Iterable[str] | None = None,
        *,
        own: Database[DB] | None = None,
        token: str | None = None,
        tls: ssl.SSLContext | None = None,
        trace: Trace | None = None,
        fail_fast: bool = False,
        return_early: bool = False,
        late_constraints: bool = False,
        untraced_additions: bool = False,
        reserve_first_limit: int = 128,
        release_connections: bool = False,
    ):
        """Create a client, without connecting. It may be shared by threads or tasks, and survives a fork.

        Args:
            endpoints: The URLs of all nodes, or of a load balancer. Default: `ASSENT_ENDPOINTS` and
                `ASSENT_ENDPOINTS_FILE`, else `ASSENT_URL`, else http://127.0.0.1:7070.
            own: The application's database. Every `run` and `join` then has an own branch in it.
            token: Default: `ASSENT_TOKEN`, or the contents of `ASSENT_TOKEN_FILE`.
            tls: Default: the system's CAs and `ASSENT_ENDPOINTS_CA`, with `ASSENT_CERT` and `ASSENT_KEY`.
            trace: Adds the W3C trace context to a dict, as `opentelemetry.propagate.inject` does.
            fail_fast: Once the coordinator, the deciding agent or a service that must vote has been down for 5 s, local
                commits raise `Rejected` at once. By default they keep their connection and retry until their deadline.
                A Django block that keeps its connection also waits only 5 s after its COMMIT.
            return_early: A local commit returns as soon as its COMMIT has succeeded, with the state "committing",
                unless 64 are pending. Its check is requested in the background, so the operations take effect a moment
                later, and `LocalCommitLost` is logged as an error instead of raised.
            late_constraints: A local commit checks PostgreSQL's deferred constraints only at COMMIT, after the
                submission. Two of them can then wait for each other until they time out.
            untraced_additions: In Django, adding an operation runs no statement. Only an `atomic` block that rolls back
                then discards it, so it is submitted even if another kind of rollback has undone the work around it.
            reserve_first_limit: How many `reserve_first` calls for one database may have submitted and still lack a
                connection. Further calls wait before they submit. Keep it well above the pool's size.
            release_connections: Django's local commits return a pooled connection after their COMMIT, and
                `reserve_first` also before it submits. The next query may get another connection, so this is unsafe if
                any code relies on an earlier SET, such as one that selects a tenant.
        """
        settings = Settings(endpoints, token, tls)
        self._io = self._io_class(settings.tls)
        local = LocalSettings(fail_fast, late_constraints, untraced_additions, reserve_first_limit, release_connections)
        self._protocol = Protocol(Nodes(settings, self._io), own, trace, local)
        if return_early:
            self._background = BackgroundChecks(settings)
        self._local_commit: Callable[..., LocalCommit] = functools.partial(
            LocalCommit, self._protocol, background=self._background
        )
        self._reserve_first: Callable[..., ReserveFirst] = functools.partial(
            ReserveFirst, self._protocol, background=self._background
        )

    async def _close(self) -> None:
        if self._background:
            await self._background.close(self._io)
        await self._io.close()

    def _decorate(
        self,
        function: Callable[..., Any],
        locks: Locks | Callable[..., Locks],
        labels: Labels | Callable[..., Labels] | None,
        idempotency_key: Callable[..., str] | None,
        options: RunOptions,
    ) -> Any:
        check_options(options, RunOptions)
        signature = signature_of(function)
        parameters = list(signature.parameters.values())
        if not parameters or parameters[0].name in ("self", "cls"):
            raise UsageError("a transactional function must take tx as its first parameter, so it cannot be a method")
        if inspect.iscoroutinefunction(function) and not self._io.is_async:
            raise UsageError("an async function needs AsyncClient")
        if idempotency_key is not None and not callable(idempotency_key):
            raise UsageError("idempotency_key must be a function of the call's arguments, or all calls would share it")
        keys = locks if callable(locks) else lock_list(locks)

        def run(args: tuple[Any, ...], kwargs: dict[str, Any]) -> Coro[Any]:
            keyed = cast(KeyedRunOptions, options.copy())
            if idempotency_key is not None:
                keyed["idempotency_key"] = idempotency_key(*args, **kwargs)
            return self._protocol.run(
                lambda tx: function(tx, *args, **kwargs),
                keys(*args, **kwargs) if callable(keys) else keys,
                labels(*args, **kwargs) if callable(labels) else labels,
                keyed,
            )

        def blocking(*args: Any, **kwargs: Any) -> Any:
            return block(run(args, kwargs))

        async def awaitable(*args: Any, **kwargs: Any) -> Any:
            return await run(args, kwargs)

        wrapper: Any = functools.wraps(function)(awaitable if self._io.is_async else blocking)
        wrapper.__signature__ = signature.replace(parameters=parameters[1:])  # frameworks must not try to inject tx
        return wrapper


class Client[DB](_BaseClient[DB]):
    """A synchronous client of a coordinator cluster.

    A transaction that returns has committed. Otherwise it raises `Aborted`, `Rejected`, `OutcomeUnknown`, or the
    exception of your own function. Only after `OutcomeUnknown` can it have committed. `Replayed` means that
    another call with the same idempotency key has.
    """

    _io_class = BlockingIO

    def submit(self, operations: Iterable[Operation], **options: Unpack[SubmitOptions]) -> Transaction:
        """Run a transaction whose operations are all known, in one request."""
        return block(self._protocol.submit(operations, options))

    def run[T](
        self,
        function: Callable[[Tx[DB]], T],
        *,
        locks: Locks = (),
        labels: Labels | None = None,
        **options: Unpack[KeyedRunOptions],
    ) -> T:
        """Run a function as a transaction, commit it, and return the function's result. An exception rolls it back.

        After a conflict the function is called again, so it must have no effects outside the transaction. `locks` are
        the keys of the own branch; without any, it locks its whole service.
        """
        result: T = block(self._protocol.run(function, locks, labels, options))
        return result

    def transactional[**P, T](
        self,
        *,
        locks: Locks | Callable[..., Locks] = (),
        labels: Labels | Callable[..., Labels] | None = None,
        idempotency_key: Callable[..., str] | None = None,
        **options: Unpack[RunOptions],
    ) -> Callable[[Callable[Concatenate[Tx[DB], P], T]], Callable[P, T]]:
        """Make each call of a function a `run`. Callers omit its first argument, the `Tx`.

        `locks` and `labels` may be functions of the call's arguments, and `idempotency_key` must be one.
        """
        return lambda function: self._decorate(function, locks, labels, idempotency_key, options)

    def join[T](
        self, headers: Mapping[str, str], function: Callable[[DB], T], *, locks: Locks = (), deadline: Duration = 70
    ) -> T:
        """Run a function in an own branch of the transaction that a request's headers name, and prepare its work.

        Respond only after this has returned. If it fails, the caller's transaction aborts.
        """
        return self.join_tx(headers, lambda tx: function(tx.db), locks=locks, deadline=deadline)

    def join_tx[T](
        self, headers: Mapping[str, str], function: Callable[[Tx[DB]], T], *, locks: Locks = (), deadline: Duration = 70
    ) -> T:
        """Like `join`, but the function gets a `Tx`, through which it can add operations and messages."""
        result: T = block(self._protocol.join(headers, function, locks, deadline))
        return result

    def get(self, id: str, *, deadline: Duration = 10) -> Transaction:
        """Look up a transaction. `NOT_FOUND` does not prove that it will never begin: `rollback` settles that."""
        return block(self._protocol.get(id, deadline))

    def outcome(self, idempotency_key: str, *, deadline: Duration = 20) -> KeyOutcome:
        """Report what became of an idempotency key, and wait while a transaction with that key is open.

        If it is still open at the deadline, raise `Rejected` with `IDEMPOTENCY_KEY_IN_USE`.
        """
        return block(self._protocol.outcome(idempotency_key, deadline))

    def rollback(self, id: str, *, deadline: Duration = 10) -> Transaction:
        """Abort a transaction, even one that has not begun. If it has committed, raise `Rejected`."""
        return block(self._protocol.rollback(id, deadline))

    def close(self) -> None:
        """Close the client's connections. With `return_early`, first wait up to 10 s for the pending requests."""
        block(self._close())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class AsyncClient[DB](_BaseClient[DB]):
    """Like `Client`, for asyncio. A canceled `run` rolls back, unless it has already requested the commit."""

    _io_class = AsyncIO

    async def submit(self, operations: Iterable[Operation], **options: Unpack[SubmitOptions]) -> Transaction:
        """See `Client.submit`."""
        return await self._protocol.submit(operations, options)

    async def run[T](
        self,
        function: Callable[[AsyncTx[DB]], Awaitable[T]],
        *,
        locks: Locks = (),
        labels: Labels | None = None,
        **options: Unpack[KeyedRunOptions],
    ) -> T:
        """See `Client.run`."""
        result: T = await self._protocol.run(function, locks, labels, options)
        return result

    def transactional[**P, T](
        self,
        *,
        locks: Locks | Callable[..., Locks] = (),
        labels: Labels | Callable[..., Labels] | None = None,
        idempotency_key: Callable[..., str] | None = None,
        **options: Unpack[RunOptions],
    ) -> Callable[[Callable[Concatenate[AsyncTx[DB], P], Awaitable[T]]], Callable[P, Coro[T]]]:
        """See `Client.transactional`."""
        return lambda function: self._decorate(function, locks, labels, idempotency_key, options)

    async def join[T](
        self,
        headers: Mapping[str, str],
        function: Callable[[DB], Awaitable[T]],
        *,
        locks: Locks = (),
        deadline: Duration = 70,
    ) -> T:
        """See `Client.join`."""
        return await self.join_tx(headers, lambda tx: function(tx.db), locks=locks, deadline=deadline)

    async def join_tx[T](
        self,
        headers: Mapping[str, str],
        function: Callable[[AsyncTx[DB]], Awaitable[T]],
        *,
        locks: Locks = (),
        deadline: Duration = 70,
    ) -> T:
        """See `Client.join_tx`."""
        result: T = await self._protocol.join(headers, function, locks, deadline)
        return result

    async def get(self, id: str, *, deadline: Duration = 10) -> Transaction:
        """See `Client.get`."""
        return await self._protocol.get(id, deadline)

    async def outcome(self, idempotency_key: str, *, deadline: Duration = 20) -> KeyOutcome:
        """See `Client.outcome`."""
        return await self._protocol.outcome(idempotency_key, deadline)

    async def rollback(self, id: str, *, deadline: Duration = 10) -> Transaction:
        """See `Client.rollback`."""
        return await self._protocol.rollback(id, deadline)

    async def aclose(self) -> None:
        """See `Client.close`."""
        await self._close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()
