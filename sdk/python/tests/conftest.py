from urllib.parse import urlsplit

import pytest
from sqlalchemy import create_engine
from support import query, temporary_database

from assent_tx import Client
from assent_tx.sqlalchemy import SQLAlchemy


@pytest.fixture(scope="session")
def database():
    with temporary_database() as url:
        query(url, "CREATE TABLE note (text text PRIMARY KEY)")
        yield url


@pytest.fixture(scope="session")
def endpoints(database, assent_coordinator):
    assent_coordinator.start_agent("shop-db", database)
    return [assent_coordinator.url]


@pytest.fixture(scope="session")
def engine(database):
    engine = create_engine(database)
    yield engine
    engine.dispose()


@pytest.fixture
def client(endpoints, engine):
    with Client(endpoints, own=SQLAlchemy(engine, service="shop-db")) as client:
        yield client


@pytest.fixture
def notes(database):
    """Returns the committed notes, once no branch of the test is left."""
    query(database, "TRUNCATE note")

    def read():
        query(database, "DO $$ BEGIN LOCK note; END $$")
        return query(database, "SELECT text FROM note ORDER BY 1")

    return read


@pytest.fixture(scope="session")
def django_database(database):
    import django
    from django.conf import settings
    from django.db import connection

    url = urlsplit(database)
    address = {"NAME": url.path[1:], "USER": url.username, "PASSWORD": url.password, "HOST": url.hostname}
    options = {"ENGINE": "django.db.backends.postgresql", "PORT": url.port, **address}
    pooled = options | {"OPTIONS": {"pool": {"min_size": 2, "timeout": 180}}}
    settings.configure(DATABASES={"default": options, "second": dict(options), "pooled": pooled})
    django.setup()
    yield
    connection.close()
