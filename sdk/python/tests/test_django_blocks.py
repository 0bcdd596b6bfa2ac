"""What else a program may do with its connection inside Django's `atomic`, on PostgreSQL."""

from collections.abc import Callable
from contextlib import suppress
from typing import Any

import pytest
from local_commits import BOTH, LONG, NOTHING, Stored, django_execute, django_insert, pay

from assent_tx import Client, UsageError

pytestmark = pytest.mark.usefixtures("django_database")

type Step = str | Callable[[Any], object]

ORDER = "INSERT INTO note VALUES ('order')"
TOUCH = "UPDATE note SET text = text"  # the mark needs a write in its own transaction
HIDDEN_RESET = "DO $$ BEGIN EXECUTE 'RESET ' || 'ALL'; END $$"


def add(submission: Any) -> None:
    submission.add(pay())


def add_and_undo(submission: Any) -> None:
    from django.db import transaction

    with suppress(KeyError), transaction.atomic():
        submission.add(pay("undone"))
        raise KeyError


def add_during_copy(submission: Any) -> None:
    from django.db import connection

    with connection.cursor() as cursor, cursor.copy("COPY note FROM STDIN") as copy:
        copy.write_row(["order"])
        submission.add(pay())


def work_in_pipeline(_: object) -> None:
    from django.db import connection

    with connection.connection.pipeline():
        django_execute(ORDER)


def on_driver(statement: str) -> Step:
    def run(_: object) -> None:
        from django.db import connection

        connection.connection.execute(statement)

    return run


def place(client: Client[Any], steps: list[Step]) -> None:
    from assent_tx.django import atomic

    with atomic(client, "shop-db", **LONG) as submission:
        for step in steps:
            django_execute(step) if isinstance(step, str) else step(submission)


HARMLESS: dict[str, list[Step]] = {
    "commit of later work": [add, ORDER, "commit;", TOUCH],
    "hidden commit": [ORDER, add, on_driver("COMMIT"), TOUCH],
    "reset first": [HIDDEN_RESET, add_and_undo, add, ORDER],
    "reset in a function": [ORDER, add, HIDDEN_RESET],
    "pipeline": [add, TOUCH, work_in_pipeline],
    "copy": [add_during_copy],
}

DOUBTFUL: dict[str, list[Step]] = {
    "rollback": [add, ORDER, "ROLLBACK", "RESET ALL", ORDER],
    "hidden reset before any write": [add, HIDDEN_RESET, ORDER],
}


@pytest.mark.parametrize("name", HARMLESS)
def test_order_is_paid(name: str, client: Client[Any], stored: Stored) -> None:
    place(client, HARMLESS[name])
    assert stored() == BOTH


@pytest.mark.parametrize("name", DOUBTFUL)
def test_doubt_fails_unless_additions_are_untraced(
    name: str, client: Client[Any], endpoints: list[str], stored: Stored
) -> None:
    with pytest.raises(UsageError, match="untraced_additions"):
        place(client, DOUBTFUL[name])
    assert stored() == NOTHING
    with Client(endpoints, untraced_additions=True) as untraced:
        place(untraced, DOUBTFUL[name])
    assert stored() == BOTH


def test_block_leaves_nothing_on_its_connection(client: Client[Any], stored: Stored) -> None:
    place(client, [add, ORDER, add_and_undo])
    assert stored() == BOTH
    assert django_execute("SHOW assent.added") == [""]


def test_untraced_additions_run_no_statement(endpoints: list[str], stored: Stored) -> None:
    from django.db import connection
    from django.test.utils import CaptureQueriesContext

    from assent_tx.django import atomic

    with Client(endpoints, untraced_additions=True) as client, atomic(client, "shop-db", **LONG) as submission:
        with CaptureQueriesContext(connection) as queries:
            add(submission)
        assert len(queries) == 0
        django_insert("order")
    assert stored() == BOTH
