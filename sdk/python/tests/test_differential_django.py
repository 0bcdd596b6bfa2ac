"""Django's programs behave in each way as in `transaction.atomic()`."""

from contextlib import suppress

import pytest
from differential import (
    BRANCHES,
    HANDLERS,
    STATE,
    UNDECIDED,
    Abort,
    Differs,
    Table,
    common_programs,
    in_join,
    in_own_branch,
    refused,
    savepoint_programs,
)
from django.db import IntegrityError, connection, transaction
from local_commits import LONG, pay

from assent_tx import Client


class DjangoTable(Table):
    def start(self, name):
        from assent_tx import django

        self._sdk = django
        self._client = self.enter_context(Client(self.endpoints, own=django.Django(service="shop-db"), fail_fast=True))
        self.serve(name, django.Django())
        return self

    def execute(self, db, statement):
        with db.cursor() as cursor:
            cursor.execute(statement)
            return cursor.fetchall() if cursor.description else None

    def state(self):
        assert connection.get_autocommit()
        assert (connection.atomic_blocks, connection.execute_wrappers, connection.run_on_commit) == ([], [], [])
        (state,) = self.execute(connection, STATE)
        self.execute(connection, "RESET ALL")
        return state

    def plain(self, run):
        with transaction.atomic():
            run(connection)
            if run.aborts:
                raise Abort

    def local_commit(self, run):
        with self._sdk.atomic(self._client, "shop-db", **LONG) as submission:
            run(connection, submission.add)
            submission.add(run.last_operation())

    def reserve_first(self, run):
        with self._sdk.reserve_first(self._client, "shop-db", [pay()], **LONG):
            run(connection)
            if run.aborts:
                raise Abort

    def own_branch(self, run):
        in_own_branch(self._client, run)

    def join(self, run):
        in_join(self.caller, self._client, run)


program = common_programs()
savepoint_programs(program, lambda _: transaction.atomic())


def hook(run, name):
    transaction.on_commit(lambda: run.note(name))


@program(refused(UNDECIDED, events=[]))
def hooks(run):
    hook(run, "first")
    run.write("order")
    with suppress(IntegrityError), transaction.atomic():
        hook(run, "undone")
        run.write("order")
    transaction.on_commit(lambda: run.write("by a hook"))
    transaction.on_commit(transaction.atomic(lambda: hook(run, "nested")))


# The caller must not mistake a hook's exception for an abort, so a branch logs it, and runs the later hooks.
@program(
    refused(UNDECIDED),
    Differs(("own branch", "action", "undo"), {"error": None, "events": ["later, order visible"]}),
    Differs(("own branch", "action", "undo"), {"log": ["ZeroDivisionError"]}),
)
def hook_raises(run):
    run.write("order")
    transaction.on_commit(lambda: 1 / 0)
    hook(run, "later")


# A branch has run a query before the program begins.
@program(Differs(BRANCHES + HANDLERS, {"error": "InternalError", "data": []}, {"error": "InternalError"}))
def sets_isolation(run):
    run.sql("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE")
    run.write("order")
    run.write(run.sql("SHOW transaction_isolation")[0][0])


@pytest.fixture(scope="module")
def table(django_database, database, till, endpoints):
    with DjangoTable(database, till, endpoints) as table:
        yield table.start("django-table")


@pytest.mark.parametrize("name", program)
def test_django(name, table):
    table.check(program[name])
