"""The table of holds in Django's test databases."""

import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Any

from django.db import connections

_TABLES = {"postgresql": "assent_change.hold", "mysql": "assent_v1_hold"}

# A recorder's tests have no binary to ask for these tables. They have the columns of 0.8.0, which every later agent
# accepts. A test compares them with the agent's.
_CREATE = {
    "postgresql": [
        "CREATE SCHEMA IF NOT EXISTS assent_change",
        """CREATE TABLE IF NOT EXISTS assent_change.hold (
            target text COLLATE "C", row_key text COLLATE "C", name text COLLATE "C", kind text COLLATE "C",
            service text COLLATE "C" NOT NULL, amount numeric NOT NULL DEFAULT 0, held_value text,
            expires_at timestamptz, due_at timestamptz, recipe text, failure text, failing_since timestamptz,
            used_by text COLLATE "C", intact boolean, new_value text,
            PRIMARY KEY (target, row_key, name, kind))""",
    ],
    "mysql": [
        """CREATE TABLE IF NOT EXISTS assent_v1_hold (
            target VARBINARY(800), row_key VARBINARY(1024), name VARBINARY(512), kind VARBINARY(32),
            service VARBINARY(255) NOT NULL, amount DECIMAL(65, 30) NOT NULL DEFAULT 0, held_value LONGBLOB,
            expires_at DATETIME(6), due_at DATETIME(6), recipe MEDIUMBLOB, failure BLOB, failing_since DATETIME(6),
            used_by VARBINARY(320), intact BOOLEAN, new_value LONGBLOB,
            PRIMARY KEY (target, row_key, name, kind),
            KEY hold_name (name), KEY hold_due (service, due_at), KEY hold_used (used_by)
        ) ENGINE = InnoDB ROW_FORMAT = DYNAMIC"""
    ],
}

_PATIENCE = 60  # seconds for the transactions of a test to finish


def can_have_holds(alias: str) -> bool:
    return connections[alias].vendor in _TABLES


def create_empty_table(alias: str) -> None:
    vendor = connections[alias].vendor
    with _cursor(alias) as cursor:
        for statement in _CREATE[vendor]:
            cursor.execute(statement)
        cursor.execute(f"DELETE FROM {_TABLES[vendor]}")  # a reused database may have holds of an interrupted run


def delete_holds(alias: str) -> None:
    """Delete each hold once no transaction uses it. A commit returns before the agent has confirmed the hold."""
    table, deadline = _TABLES[connections[alias].vendor], time.monotonic() + _PATIENCE
    with _cursor(alias) as cursor:
        while True:
            # Read first: on MySQL, a DELETE would wait for rows that the test's own transaction has inserted.
            cursor.execute(f"SELECT count(*), count(used_by) FROM {table}")
            holds, in_use = cursor.fetchone()
            if not holds:
                return
            if in_use and time.monotonic() < deadline:
                time.sleep(0.02)
                continue
            cursor.execute(f"DELETE FROM {table}")
            if in_use:
                raise RuntimeError(f"the test has left a transaction open, which uses a hold in the database {alias!r}")


@contextmanager
def _cursor(alias: str) -> Iterator[Any]:
    """Use a new connection, because the test's own may be in a transaction that will roll back."""
    with closing(connections[alias].copy()) as connection:
        connection.set_autocommit(True)
        with connection.cursor() as cursor:
            yield cursor
