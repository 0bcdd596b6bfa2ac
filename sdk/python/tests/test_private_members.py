"""Every private or undocumented member of another library that the SDK uses, and what it is for.

If a new version of a library fails here, the adapter that uses the member needs another way. The members of add-ons
are in addons/, which needs those packages.
"""

import ast
from pathlib import Path

import asyncpg
import psycopg
import pymysql
import pytest
from sqlalchemy import create_engine
from sqlalchemy.dialects.postgresql.asyncpg import AsyncAdapt_asyncpg_cursor
from sqlalchemy.orm import Session

import assent_tx


def engine():
    return create_engine("postgresql://")


def transaction():
    return Session().begin()


def connection():
    from django.db import connection

    return connection


def atomic():
    from django.db import transaction

    return transaction.atomic()


def exempt_view():
    from django.db import transaction

    return transaction.non_atomic_requests(lambda: None)


def model():
    from stockroom.models import Stock

    return Stock


def mysql():
    return pymysql.Connection(defer_connect=True)


# The owner, the member, and its purpose.
SQLALCHEMY = [
    (Session, "_flushing", "routes as for a write, and recognizes a flush listener"),
    (Session, "dispatch", "finds after_commit listeners, and runs those of a rollback"),
    (transaction, "_prepare_impl", "runs the first half of commit() before a branch is prepared"),
    (transaction, "_connections", "lets a branch's session wait for the outcome without its connection"),
    (transaction, "_connections", "finds the other binds of a local commit, and commits them first"),
    (transaction, "_connection_for_bind", "lends reserve_first's connection to the session"),
    (lambda: engine().pool, "_max_overflow", "finds the size of the pool"),
    (lambda: engine().pool, "_do_get", "waits for a connection in another thread than the checkout's"),
    (lambda: engine().pool, "_do_return_conn", "returns a connection that has arrived too late"),
    (lambda: engine().pool.dispatch, "checkout", "finds listeners that must run in the caller's thread"),
    (lambda: engine().dispatch, "engine_connect", "likewise"),
    (lambda: AsyncAdapt_asyncpg_cursor, "_handle_exception", "translates the error of a script that asyncpg has run"),
    (lambda: engine().dialect, "_on_connect_isolation_level", "tells a chosen isolation level from a default"),
]
DJANGO = [
    (connection, "run_on_commit", "postpones the on_commit hooks"),
    (connection, "run_and_clear_commit_hooks", "runs the postponed hooks"),
    (connection, "needs_rollback", "finds an ignored error"),
    (connection, "in_atomic_block", "finds an enclosing transaction"),
    (connection, "atomic_blocks", "finds the blocks of a TestCase"),
    (connection, "savepoint_ids", "likewise"),
    (connection, "execute_wrappers", "installs a wrapper that outlasts a with block"),
    (connection, "wrap_database_errors", "translates the errors of the driver's own cursor"),
    (connection, "get_new_connection", "waits for the pool in another thread"),
    (connection, "get_connection_params", "likewise"),
    (connection, "pool", "gives a participant a pool of its own"),
    (connection, "close_pool", "closes that pool"),
    (connection, "close_if_unusable_or_obsolete", "ends a call as Django ends a request"),
    (atomic, "_from_testcase", "recognizes the block of a TestCase"),
    (exempt_view, "_non_atomic_requests", "recognizes a view that is exempt from ATOMIC_REQUESTS"),
    (model, "_meta", "finds a counter's field"),
    (model, "_base_manager", "reads a counter's stored value"),
    (lambda: model()(), "_state", "finds the database of an instance"),
]
PYMYSQL = [
    (mysql, "_result", "recognizes a streaming cursor"),
    (mysql, "_sock", "ends the session of a block that has taken too long"),
]
ASYNCPG = [(lambda: asyncpg.Connection, "_cancel", "cancels a statement, but not its task")]
PSYCOPG = [(lambda: psycopg.Connection, "_start_query", "notices the statements of a cursor that it has not created")]
MEMBERS = SQLALCHEMY + DJANGO + PSYCOPG + PYMYSQL + ASYNCPG


@pytest.mark.usefixtures("django_database")
@pytest.mark.parametrize(("owner", "member", "purpose"), MEMBERS, ids=[member for _, member, _ in MEMBERS])
def test_the_member_exists(owner, member, purpose):
    assert hasattr(owner(), member), f"{type(owner()).__name__} has lost {member}, with which the SDK {purpose}"


def test_the_list_is_complete():
    """Compares the names with an underscore that the SDK reads with those that it defines."""
    used, defined = set(), set()
    for file in Path(assent_tx.__file__).parent.glob("*.py"):
        for node in ast.walk(ast.parse(file.read_text())):
            match node:
                case ast.FunctionDef(name) | ast.AsyncFunctionDef(name) | ast.Name(name, ast.Store()):
                    defined.add(name)
                case ast.Attribute(ast.Name("self"), name, ast.Store()):
                    defined.add(name)
                case ast.Attribute(_, name) | ast.Call(ast.Name("getattr" | "hasattr"), [_, ast.Constant(name), *_]):
                    used.add(name)
    foreign = {name for name in used - defined if name.startswith("_") and not name.endswith("__")}
    assert "_prepare_impl" in foreign
    assert foreign - {member for _, member, _ in MEMBERS} == set()
