"""The local transaction of an own branch. sdk/sql/README.md describes the sequence."""

import time
from collections.abc import Callable
from typing import Any, TypeVar

from . import _json
from ._database import EARLY_HOOKS, Database, Hook, SwallowedError, WorkEnded, server_error
from ._errors import AlreadyJoined, UsageError
from ._io import IO, Coro
from ._model import Locks, present, wire_locks

T = TypeVar("T")


class Ended(Exception):
    """The distributed transaction ended before the local one began."""


class OwnBranch:
    def __init__(self, database: Database[Any], locks: Locks, io: IO, deadline: float):
        self._database, self._io, self._deadline = database, io, deadline
        self.operation = present(service=database.service, when="own", locks=wire_locks(locks))
        self.hooks: list[Hook] = []
        self.maybe_prepared = False

    async def run(self, ticket: Any, work: Callable[[Any], Coro[T]], *, spare: int, allow_hooks: bool) -> T:
        """Run the work and prepare it. The connection is released before the caller waits for a decision."""
        if not (admission := self._database.admission):
            return await self._run(ticket, work, allow_hooks)
        await admission.enter(spare, self._io, self._deadline - time.monotonic())
        try:
            return await self._run(ticket, work, allow_hooks)
        finally:
            admission.leave()

    async def _run(self, ticket: Any, work: Callable[[Any], Coro[T]], allow_hooks: bool) -> T:
        local = await self._database.begin()
        try:
            await _explained(local.call("enter_own", _json.dumps(ticket).decode()))
            result = await work(local.start_work())
            self.hooks = await local.end_work()
            if self.hooks and not allow_hooks:
                raise UsageError(EARLY_HOOKS)
            reply = _json.loads(await _explained(local.call("seal", None)))
            self.maybe_prepared = True
            await local.prepare(reply["prepare"])
            return result
        finally:
            await local.close()


async def _explained(call: Coro[str]) -> str:
    try:
        return await call
    except Exception as error:
        match server_error(error):
            case "AS002", _:
                raise WorkEnded from error
            case "25P02", _:
                raise SwallowedError from error
            case "AS003", message:
                raise Ended(message) from error
            case "AS004", message:
                raise AlreadyJoined(message) from error
            case "AS005", message:
                raise UsageError(message) from error
            case "3F000", _:
                hint = "run `assent agent postgres` on it, or the output of `assent schema postgres`"
                raise UsageError(f"the database lacks the schema assent_v1: {hint}") from error
        raise
