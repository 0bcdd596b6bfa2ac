"""The session of a SQLAlchemy branch.

Its transaction ends as in `with Session.begin()`, in two halves. `begin_commit` runs the listeners that precede a
commit, and flushes. The branch then gives up its connection. `finish` runs the other listeners, with the outcome.
"""

from contextlib import suppress
from typing import Any

from sqlalchemy import Connection, Engine, event, inspect
from sqlalchemy.exc import InvalidRequestError
from sqlalchemy.orm import Session, SessionTransaction, SessionTransactionOrigin

from ._database import EARLY_HOOKS, Outcome, SwallowedError, WorkEnded, logging_hook_errors
from ._errors import UsageError
from ._sqlalchemy_commit import flush_all, routing_writes
from ._steps import StepCounter

_OTHER_BIND = (
    "the session routes this statement to another bind, which is outside the branch: "
    "make that database a participant, or read it through a session of its own"
)


def _reject_early_hooks(session: BranchSession) -> None:
    if session.dispatch.after_commit and not session.in_nested_transaction() and not session.is_committing:
        raise UsageError(f"call flush() instead of commit(): {EARLY_HOOKS}")


def _check_attach(session: BranchSession, instance: object) -> None:
    session.check_usable()
    # After a retry, it would look as if its INSERT or UPDATE had been stored.
    # A flush listener is exempt, because it runs anew in each attempt. SQLAlchemy-Continuum's adds a row that it has
    # inserted through a second session on the same connection.
    if inspect(instance, raiseerr=True).has_identity and not session._flushing:
        raise UsageError(
            f"this {type(instance).__name__} belongs to another session, or to an attempt that was rolled back: "
            "create or load it inside the function, or use merge()"
        )


def _check_connection(session: Session, _: SessionTransaction, connection: Connection) -> None:
    if connection is not session.bind:  # Session.connection() can bypass get_bind
        raise UsageError(_OTHER_BIND)


def _same_target(bind: object, engine: Engine) -> bool:
    """Whether a bind is the engine, or a copy without options such as schema_translate_map that redirect statements."""
    if bind is engine:
        return True
    if not isinstance(bind, Engine) or bind.pool is not engine.pool:
        return False
    ignored = dict.fromkeys(("isolation_level", "logging_token"))
    return {**bind.get_execution_options(), **ignored} == {**engine.get_execution_options(), **ignored}


def _note_begin(session: BranchSession, transaction: SessionTransaction) -> None:
    # SQLAlchemy sends SAVEPOINT only with the block's first statement, which may follow a step.
    is_block = transaction.origin in (SessionTransactionOrigin.BEGIN, SessionTransactionOrigin.BEGIN_NESTED)
    if is_block and session.step_counter:
        session.step_counter.note_savepoint(transaction)


def _note_rollback(session: BranchSession, transaction: SessionTransaction) -> None:
    if session.step_counter:
        session.step_counter.note_rollback(transaction)
    # A block that the user began may roll back, because it holds only its own work.
    session.discarded |= transaction.origin is SessionTransactionOrigin.AUTOBEGIN


class BranchSession(Session):
    """Precedes the user's class, and keeps its work from being lost silently."""

    discarded = False
    flushed = False  # for the last time, so later work would be lost
    is_committing = is_prepared = False  # begin_commit has begun, and has succeeded
    coroutines: list[Any]  # those that its AsyncSession has returned
    branch_engine: Engine
    ignores_binds = False
    step_counter: StepCounter | None = None

    def check_usable(self) -> None:
        if self.flushed:
            raise UsageError("the session was used after its function had returned")

    def get_bind(self, *args: Any, **kwargs: Any) -> Engine | Connection:
        self.check_usable()
        assert self.bind
        if not self.ignores_binds and not self._routes_to_branch(args, kwargs):
            # A read for a replica must see the branch's writes, so route it again as a write.
            with routing_writes(self):
                if not self._routes_to_branch(args, kwargs):
                    raise UsageError(_OTHER_BIND)
        return self.bind

    def _routes_to_branch(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> bool:
        bind = super().get_bind(*args, **kwargs)
        return bind is self.bind or _same_target(bind, self.branch_engine)

    def rollback(self) -> None:
        self.discarded |= self.in_transaction()
        super().rollback()

    def close(self) -> None:
        self.discarded |= self.in_transaction()
        super().close()

    def reset(self) -> None:
        self.discarded |= self.in_transaction()
        super().reset()

    def invalidate(self) -> None:
        self.discarded |= self.in_transaction()
        super().invalidate()


def branch_class(session_class: type[Session], engine: Engine) -> type[BranchSession]:
    """Return the class of an adapter's sessions. The listeners of this subclass affect no other code."""
    subclass: type[BranchSession] = type(session_class.__name__, (BranchSession, session_class), {})
    subclass.branch_engine = engine
    event.listen(subclass, "before_commit", _reject_early_hooks)
    event.listen(subclass, "before_attach", _check_attach)
    event.listen(subclass, "after_begin", _check_connection)
    event.listen(subclass, "after_transaction_create", _note_begin)
    event.listen(subclass, "after_soft_rollback", _note_rollback)
    return subclass


def begin_commit(session: BranchSession) -> None:
    """Do what `commit()` does before it sends the COMMIT."""
    if not session.is_active:
        raise SwallowedError
    if session.discarded:
        raise WorkEnded("rollback() or close() discarded the session's work: raise, or use begin_nested()")
    if transaction := _outermost(session):
        session.is_committing = True
        event.listen(session, "before_commit", flush_all)  # follows the application's listeners
        transaction._prepare_impl()
        session.is_prepared = True
    session.flushed = True


def forget_connection(session: BranchSession) -> None:
    """Let the session's transaction outlive its connection."""
    session.flushed = True
    transaction = session.get_nested_transaction() or session.get_transaction()
    while transaction:
        transaction._connections.clear()
        transaction = transaction.parent


def finish(session: BranchSession, outcome: Outcome) -> None:
    """Run the listeners of a known outcome, and close the session. Its objects stay readable."""
    with logging_hook_errors(outcome):
        if outcome == "committed" and (transaction := session.get_transaction()):
            transaction.commit()
        elif outcome == "aborted" and (transaction := _outermost(session)):
            _report_rollback(session, transaction)
    with logging_hook_errors(outcome):
        session.close()


def _outermost(session: Session) -> SessionTransaction | None:
    with suppress(InvalidRequestError):  # the work has closed the session
        return session.get_transaction() or session.begin()
    return None


def _report_rollback(session: BranchSession, transaction: SessionTransaction) -> None:
    """Run the listeners of `rollback()`. The real method would also expire the objects, which could then not reload."""
    while savepoint := session.get_nested_transaction():
        savepoint.close()
    if transaction.is_active or session.is_prepared:  # otherwise a failed flush has reported the rollback
        session.dispatch.after_rollback(session)
    transaction.close()
    session.dispatch.after_soft_rollback(session, transaction)
