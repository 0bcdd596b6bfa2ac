"""The pytest plugin."""

from collections.abc import Iterator
from contextlib import ExitStack
from unittest import TestCase

import pytest

from .testing import Coordinator, temporary_database

_prepared = pytest.StashKey[set[str]]()  # the aliases of the databases that have a table of holds


@pytest.fixture(scope="session")
def assent_coordinator() -> Iterator[Coordinator]:
    """A running coordinator. Pass its `url` to clients and participants."""
    with Coordinator() as coordinator:
        yield coordinator


@pytest.fixture(scope="session")
def assent_database() -> Iterator[str]:
    """The URL of an empty database on the PostgreSQL server in ASSENT_TEST_DSN. It lasts as long as the coordinator."""
    with temporary_database() as url:
        yield url


@pytest.fixture
def assent_holds(request: pytest.FixtureRequest) -> Iterator[None]:
    """Creates the table of holds in the test's databases, and empties it after the test. It needs pytest-django."""
    from . import _django_holds as holds  # Django is optional

    blocker = request.getfixturevalue("django_db_blocker")
    aliases = _create_tables(request)
    yield
    with blocker.unblock(), ExitStack() as cleanup:
        for alias in aliases:
            cleanup.callback(holds.delete_holds, alias)


@pytest.fixture(scope="class", autouse=True)
def _assent_holds_of_class(request: pytest.FixtureRequest) -> None:
    """Creates the table before `setUpTestData`. Only a plugin's autouse fixture runs before a class's own setup."""
    if "assent_holds" in request.fixturenames and request.cls and issubclass(request.cls, TestCase):
        _create_tables(request)


def _create_tables(request: pytest.FixtureRequest) -> list[str]:
    """Create the table of holds in each of the test's databases, once in a session. Return their aliases."""
    from . import _django_holds as holds

    blocker = request.getfixturevalue("django_db_blocker")
    aliases = [alias for alias in _test_databases(request) if holds.can_have_holds(alias)]
    prepared = request.session.stash.setdefault(_prepared, set())
    for alias in aliases:
        if alias not in prepared:
            request.getfixturevalue("django_db_setup")
            with blocker.unblock():
                holds.create_empty_table(alias)
            prepared.add(alias)
    return aliases


def _test_databases(request: pytest.FixtureRequest) -> list[str]:
    """Return the aliases that pytest-django lets the test use. Any other alias may still point at a real database."""
    from django.db import DEFAULT_DB_ALIAS, connections
    from django.test import TransactionTestCase

    if request.cls and issubclass(request.cls, TransactionTestCase):
        aliases = request.cls.databases
    elif marker := request.node.get_closest_marker("django_db"):
        aliases = marker.kwargs.get("databases")
    elif {"db", "transactional_db", "live_server"}.intersection(request.fixturenames):
        aliases = None
    else:
        return []
    if aliases is None:
        return [DEFAULT_DB_ALIAS]
    return list(connections if aliases == "__all__" else aliases)
