"""Locks, operations and transactions, and their form in the REST API."""

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field
from datetime import datetime, timedelta
from typing import Any, Literal

from ._errors import Aborted
from ._messages import checked_payload

type Duration = float | timedelta
"""A number is in seconds."""


def seconds(duration: Duration) -> float:
    return duration.total_seconds() if isinstance(duration, timedelta) else duration


def wire_duration(duration: Duration | None) -> str | None:
    return None if duration is None else f"{round(seconds(duration) * 1000)}ms"


def parse_duration(text: str) -> float:
    """Return the seconds of a duration from the coordinator, such as "1m30s" or "250ms"."""
    units = {"h": 3600, "m": 60, "s": 1, "ms": 0.001}
    return sum(float(number) * units[unit] for number, unit in re.findall(r"([\d.]+)(ms|[hms])", text))


def present(**fields: Any) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if value is not None}


@dataclass(frozen=True, slots=True)
class Lock:
    """A lock on a key such as `accounts/1`, and on every key below it. A plain string is an exclusive lock."""

    key: str
    mode: Literal["exclusive", "shared", "update"] = "exclusive"


type Locks = Iterable[str | Lock] | Lock


def exclusive(key: str) -> Lock:
    """Lock a key for writing."""
    return Lock(key)


def shared(key: str) -> Lock:
    """Lock a key for reading."""
    return Lock(key, "shared")


def update(key: str) -> Lock:
    """Lock a key for reading now and writing later."""
    return Lock(key, "update")


def lock_list(locks: Locks) -> list[Lock]:
    items = [locks] if isinstance(locks, str | Lock) else locks  # a string is one key, not its characters
    return [lock if isinstance(lock, Lock) else Lock(lock) for lock in items]


def wire_locks(locks: Locks) -> list[dict[str, str]] | None:
    return [{"key": lock.key, "mode": lock.mode} for lock in lock_list(locks)] or None


@dataclass(frozen=True, slots=True)
class Operation:
    """Work for one service: an operation that it prepares or, with `action`, one of its actions."""

    service: str
    payload: Any
    _: KW_ONLY
    locks: Locks = ()
    action: str | None = None
    when: Literal["now", "after_commit"] | None = None
    name: str | None = None
    """Identifies this operation in the `after` of later ones."""
    after: Sequence[str] | None = None
    """The operations that must run first. If empty, this one starts immediately."""
    attempts: int | None = None
    """Limits the calls of an action that runs before the commit."""
    delay: Duration | None = None
    """Postpones an action that runs after the commit."""
    order: str | None = None
    """After-commit actions with the same service and order key run one at a time, in commit order."""


def wire_operation(op: Operation) -> dict[str, Any]:
    return {"service": op.service, "payload": checked_payload(op.action, op.payload)} | present(
        locks=wire_locks(op.locks),
        action=op.action,
        when=op.when,
        name=op.name,
        after=op.after,
        attempts=op.attempts,
        delay=wire_duration(op.delay),
        order=op.order,
    )


@dataclass(frozen=True, slots=True)
class Branch:
    """The part of a transaction at one service, or one action."""

    service: str
    state: str
    action: str | None
    result: Any
    """What an action returned."""
    results: Sequence[Any]
    """What the service's operations returned, if the coordinator still has that."""
    last_error: str | None


@dataclass(frozen=True, slots=True)
class Transaction:
    """The coordinator's view of a transaction."""

    id: str
    state: str
    abort: Aborted | None
    branches: Sequence[Branch]
    labels: Mapping[str, str]
    hazard: bool
    """A participant's outcome may differ from the decision."""
    idempotency_key: str | None = None
    replayed: bool = field(default=False, compare=False)
    """This is the outcome of an earlier call with the same id or idempotency key."""

    @property
    def committed(self) -> bool:
        """Whether the decision is to commit. Participants may still be applying it."""
        return self.state in COMMITTED

    @property
    def aborted(self) -> bool:
        """Whether the decision is to abort."""
        return self.state in ABORTED


@dataclass(frozen=True, slots=True)
class KeyOutcome:
    """What became of an idempotency key."""

    state: str
    """One of committed, aborted, hazard and no_record. Keys expire, so no_record does not prove that nothing ran."""
    transaction: Transaction | None
    """The one that committed, the latest that aborted, or the hazard."""
    known_since: datetime
    """The keys of transactions that ended before this time may be forgotten."""


type View = dict[str, Any]
"""A JSON object from the coordinator."""

COMMITTED = ("committing", "committed")
ABORTED = ("aborting", "aborted")


def is_decided(view: View) -> bool:
    return view.get("state") in COMMITTED + ABORTED


def is_hazard(view: View) -> bool:
    return bool(view.get("hazard") or view.get("restored")) or any(b.get("state") == "hazard" for b in branches(view))


def branches(view: View) -> list[View]:
    return view.get("branches") or []


def abort_of(view: View) -> Aborted | None:
    if view.get("state") not in ABORTED:
        return None
    why = view.get("abort") or {}
    reason, message = why.get("reason", ""), why.get("message", "")
    retry, code = bool(why.get("retry")), why.get("code") or None
    return Aborted(view["id"], reason, message, why.get("service"), retry, code, why.get("position"))


def transaction_of(view: View, replayed: bool = False) -> Transaction:
    parts = [
        Branch(b["service"], b["state"], b.get("action"), b.get("result"), b.get("results") or [], b.get("last_error"))
        for b in branches(view)
    ]
    labels, key = view.get("labels") or {}, view.get("idempotency_key") or None
    return Transaction(view["id"], view["state"], abort_of(view), parts, labels, is_hazard(view), key, replayed)
