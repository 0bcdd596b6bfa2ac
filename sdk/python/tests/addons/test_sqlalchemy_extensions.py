"""Flask-SQLAlchemy and SQLAlchemy-Continuum, unmodified."""

import pytest
import sqlalchemy_continuum as continuum
from flask import Flask
from flask_sqlalchemy import SQLAlchemy as FlaskSQLAlchemy
from local_commits import BOTH, LONG, Note, pay
from sqlalchemy import event
from sqlalchemy.orm import DeclarativeBase, Mapped, configure_mappers, mapped_column
from support import query

from assent_tx import Aborted, Client
from assent_tx.sqlalchemy import SQLAlchemy, commit, reserve_first


@pytest.mark.parametrize("way", ["commit", "reserve_first", "own branch"])
def test_flask(way, database, endpoints, stored):
    app = Flask(__name__)
    app.config["SQLALCHEMY_DATABASE_URI"] = database
    db = FlaskSQLAlchemy(app)
    with app.app_context():
        own = SQLAlchemy(db.engine, service="shop-db", session_class=db.session.session_factory)
        with Client(endpoints, own=own) as client:
            if way == "commit":
                db.session.add(Note(text="order"))
                commit(client, db.session, "shop-db", [pay()], **LONG)
            elif way == "reserve_first":
                with reserve_first(client, db.session, "shop-db", [pay()], **LONG):
                    db.session.add(Note(text="order"))
            else:
                client.run(lambda tx: (tx.db.add(Note(text="order")), tx.do(pay())), **LONG)
        db.engine.dispose()
    assert stored() == BOTH


@pytest.fixture
def article(engine):
    class Base(DeclarativeBase): ...

    continuum.make_versioned(user_cls=None)

    class Article(Base):
        __tablename__, __versioned__ = "article", {}
        id: Mapped[int] = mapped_column(primary_key=True)

    configure_mappers()
    Base.metadata.create_all(engine)
    yield Article
    Base.metadata.drop_all(engine)
    continuum.remove_versioning()


def test_continuum_keeps_the_versions_of_committed_branches(article, client, engine, database, stored, caplog):
    invalidated = []
    event.listen(engine, "invalidate", lambda *_: invalidated.append(True))
    with pytest.raises(Aborted):
        client.run(lambda tx: (tx.db.add(article(id=1)), tx.do(pay("refused"))), **LONG)
    client.run(lambda tx: (tx.db.add(article(id=2)), tx.do(pay())), **LONG)
    assert query(database, "SELECT id FROM article_version") == [2]
    assert (continuum.versioning_manager.units_of_work, invalidated, caplog.text) == ({}, [], "")
