"""PostgreSQL's cancel request, for a connection that stays in use. A pooler forwards it even if its pool is full."""

import asyncio
from typing import Any

from ._io import spawn

_ACTIVE = 1  # libpq's transaction status during a statement
_TIMEOUT = 5.0


def may_be_running(driver: Any) -> bool:
    """Return whether the connection may be running a statement. asyncpg does not tell."""
    if hasattr(driver, "is_in_transaction"):
        return not driver.is_closed()
    return not driver.closed and driver.info.transaction_status == _ACTIVE


async def send_cancel_request(driver: Any, is_async: bool) -> None:
    """Return once the server has the request. After an exception, the request may still arrive."""
    if hasattr(driver, "is_in_transaction"):  # asyncpg's public way cancels the task, even between statements
        sent = asyncio.get_running_loop().create_future()
        spawn(driver._cancel(sent))
        await asyncio.wait_for(sent, _TIMEOUT)
    elif is_async:
        await driver.cancel_safe(timeout=_TIMEOUT)
    elif hasattr(driver, "cancel_safe"):
        driver.cancel_safe(timeout=_TIMEOUT)
    else:
        driver.cancel()
