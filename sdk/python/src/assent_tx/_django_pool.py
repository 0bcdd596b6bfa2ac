"""A wait for Django's connection pool that can be abandoned."""

from typing import Any

from ._checkout import Wait, in_thread


async def connect(connection: Any, wait: Wait) -> None:
    """Give the thread's wrapper a connection from its pool. The wrapper is left untouched if the wait fails."""
    pool = getattr(connection, "pool", None)
    if connection.connection is not None or not pool:
        return
    checkout, parameters = connection.get_new_connection, connection.get_connection_params()
    with connection.wrap_database_errors:
        driver = await in_thread(lambda: checkout(parameters), pool.putconn, wait)
    connection.get_new_connection = lambda _: driver  # connect() cannot be given a connection in any other way
    try:
        connection.ensure_connection()
    finally:
        del connection.get_new_connection
        if connection.connection is None:
            pool.putconn(driver)
