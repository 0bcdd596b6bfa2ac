"""Finds the steps of an own branch or a join whose local work a rollback to a savepoint has undone.

A step reaches the coordinator at once, so a savepoint cannot take it back. Each step therefore raises a count in the
local transaction, which a rollback lowers again. If the count falls from 3 to 1, the last two steps are rolled back.

The count precedes the request. In `gather(step, insert)`, a failed insert is rolled back before the step has returned,
so a later count would survive. Only the response shows whether the step has written, and so whether its count matters.

A call to another service is counted too. `headers()` cannot wait, so that count may have to precede the next statement.
"""

import asyncio
import secrets
import threading
import time
from collections.abc import Callable, Hashable
from contextlib import nullcontext
from dataclasses import dataclass
from typing import Any, Protocol

from ._errors import UsageError
from ._io import block

_SETTING = "assent.steps"
_COUNT = (
    f"SELECT set_config('{_SETTING}', "
    f"(coalesce(nullif(current_setting('{_SETTING}', true), ''), '0')::int + 1)::text, true)"
)
# A stream or a COPY may be waiting for this very step. A statement of the ORM ends by itself, so it has no limit.
_BUSY_WAIT = 1.0
_BUSY_POLL = 0.002
_GUIDE = "(see docs/guides/own-branches.md#savepoints)"
ROLLED_BACK = (
    "STEP_ROLLED_BACK: a rollback to a savepoint has undone the work around a step or a called service's write, "
    "which cannot be taken back, so the transaction cannot commit: take the step or make the call after that work has "
    f"succeeded, or give shared keys to a join that only reads {_GUIDE}"
)
_NOT_COUNTED = (
    "STEP_NOT_COUNTED: a step writes to its own branch, and that write failed, so the transaction cannot commit: "
    f"close your rows, and roll back a failed statement, before you take a step {_GUIDE}"
)


class Driver(Protocol):
    """The connection of a branch, below its ORM."""

    executing: set[Any]

    def is_busy(self) -> bool:
        """Return whether a statement might wait for the connection forever."""

    async def query_driver(self, statement: str) -> str:
        """Return the value of a query, which the ORM does not notice."""


@dataclass(slots=True)
class Step:
    count: int = 0  # the database's, including this step
    failure: Exception | None = None  # why the step has no count
    has_written: bool = False
    is_rolled_back: bool = False

    def note_write(self) -> UsageError | None:
        """Note that the coordinator has accepted the step as a write. Return an error if it could not be counted."""
        self.has_written = True
        if not self.failure:
            return None
        error = UsageError(f"{_NOT_COUNTED}: {self.failure}")
        error.__cause__ = self.failure
        return error


class StepCounter:
    """The steps of one local transaction."""

    def __init__(self, driver: Driver, is_async: bool):
        self._driver, self._is_async = driver, is_async
        self._steps: list[Step] = []
        self._calls: dict[str, Step] = {}  # by token
        self._uncounted_calls: list[Step] = []
        self._surviving: list[Step] = []  # as of the latest count, in the order of their counts
        self._steps_before: dict[Hashable, int] = {}  # by savepoint
        self._thread_lock: Any = nullcontext() if is_async else threading.Lock()
        self._task_lock: Any = asyncio.Lock() if is_async else nullcontext()
        self._is_closed = False
        self._counting: set[threading.Event] = set()  # one for each step that waits for its count

    def begin(self) -> Step:
        self._steps.append(step := Step())
        return step

    async def count(self, step: Step) -> None:
        """Precede the step's request. A failure is only noted, because the step may turn out to be a read."""
        await self._count(lambda: [step])

    def begin_call(self) -> str:
        """Return the token of a new call to another service."""
        token = secrets.token_hex(16)
        self._calls[token] = step = self.begin()
        self._uncounted_calls.append(step)
        if not self._is_async and not self._driver.executing:
            block(self.count_calls())
        return token

    def call_tokens(self) -> list[str]:
        return list(self._calls)

    def has_uncounted_calls(self) -> bool:
        return bool(self._uncounted_calls)

    async def count_calls(self) -> None:
        """Precede a statement of the ORM, which may set a savepoint or roll back to one."""

        def take() -> list[Step]:  # another thread may append meanwhile
            return [self._uncounted_calls.pop() for _ in range(len(self._uncounted_calls))]

        while self._uncounted_calls and not self._driver.is_busy():
            await self._count(take)

    async def lost_calls(self) -> dict[str, Step]:
        """Follow the work. Return the calls that are rolled back, or whose count failed, by their tokens."""
        if any(call.count for call in self._calls.values()):
            await self.count(last := Step())
            if last.failure:
                raise last.failure
        return {token: call for token, call in self._calls.items() if call.is_rolled_back or call.failure}

    async def _count(self, take: Callable[[], list[Step]]) -> None:
        """Give the steps one count. A thread that finds them taken can already wait for it."""
        self._counting.add(counted := threading.Event())
        steps = take()
        try:
            async with self._task_lock:
                with self._thread_lock:
                    await self._await_connection()
                    count = int(await self._driver.query_driver(_COUNT))
                    self._note_count(count - 1)
                    for step in steps:
                        step.count = count
                    self._surviving += steps
        except Exception as error:
            for step in steps:
                step.failure = error
        finally:
            self._counting.discard(counted)
            counted.set()

    def yield_to_steps(self) -> None:
        """Precede a synchronous statement. It may be a rollback, which must not overtake the step of another thread."""
        if self._uncounted_calls:
            block(self.count_calls())
        for counted in self._counting.copy():
            counted.wait()

    def note_savepoint(self, savepoint: Hashable) -> None:
        """Note a savepoint that the database may learn of only later, or never."""
        self._steps_before[savepoint] = len(self._steps)

    def note_rollback(self, savepoint: Hashable) -> None:
        for step in self._steps[self._steps_before.get(savepoint, len(self._steps)) :]:
            step.is_rolled_back = True

    def check(self) -> str:
        """Fail if a write is known to be rolled back. Return what must precede the prepare, to check the others."""
        writes = [step for step in self._steps if step.has_written]
        if any(step.is_rolled_back for step in writes):
            raise UsageError(ROLLED_BACK)
        return f"CALL assent_v1.check_steps({max(step.count for step in writes)}); " if writes else ""

    def close(self) -> None:
        """Keep a step that the work has left behind away from the connection's next user."""
        with self._thread_lock:
            self._is_closed = True

    def _note_count(self, count: int) -> None:
        while self._surviving and self._surviving[-1].count > count:
            self._surviving.pop().is_rolled_back = True

    async def _await_connection(self) -> None:
        limit = time.monotonic() + _BUSY_WAIT
        while not self._is_closed and self._driver.is_busy():
            if time.monotonic() > limit:
                raise UsageError("the connection is busy, as it is inside stream() or copy()")
            if self._is_async:
                await asyncio.sleep(_BUSY_POLL)
            else:
                time.sleep(_BUSY_POLL)  # noqa: ASYNC251 - a synchronous client has no event loop
        if self._is_closed:
            raise UsageError("the branch has ended")
