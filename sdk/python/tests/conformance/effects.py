"""The operations of docs/reference/conformance.md, for each adapter."""

import asyncio
import os
import time
from contextlib import nullcontext, suppress
from urllib.parse import urlsplit

from assent_tx import Refusal

DSN = os.environ["DATABASE_URL"]
SQL = {"conflict": "DO $$ BEGIN RAISE lock_not_available; END $$", "swallow": "SELECT 1/0", "commit": "COMMIT"}
BLOCK = "DO $$ BEGIN LOCK TABLE conformance_effect IN SHARE MODE; END $$"
SUM = "SELECT coalesce(sum(amount), 0) FROM conformance_effect WHERE marker = "


def check(payload):
    if not isinstance(payload.get("marker"), str):
        raise Refusal("the marker is not a string")
    if payload["op"] == "refuse":
        raise Refusal("refused on request", code="declined")


def finish(payload):
    check(payload)
    if payload["op"] == "throw":
        raise RuntimeError("failed on request")
    return payload


def ignoring(op):
    return suppress(Exception) if op in ("swallow", "commit") else nullcontext()


class Synchronous:
    def perform(self, db, payload):
        op = payload["op"]
        self.add(db, str(payload.get("marker")), 1)
        if op == "violate":
            self.add(db, payload["marker"], 0)
        if op in SQL:
            with ignoring(op):
                self.execute(db, SQL[op])
        time.sleep(payload.get("ms", 0) / 1000)
        return finish(payload)


class SQLAlchemyEffects(Synchronous):
    def __init__(self, pool_size):
        from sqlalchemy import Column, Integer, Text, make_url, text
        from sqlalchemy.orm import declarative_base

        class Effect(declarative_base()):
            __tablename__ = "conformance_effect"
            id = Column(Integer, primary_key=True)
            marker = Column(Text)
            amount = Column(Integer)

        self.model, self.text = Effect, text
        self.connect(make_url(DSN), pool_size=pool_size, max_overflow=0)

    def connect(self, url, **pool):
        from sqlalchemy import create_engine

        from assent_tx.sqlalchemy import SQLAlchemy

        self.engine = create_engine(url.set(drivername="postgresql+psycopg"), **pool)
        self.adapter = SQLAlchemy(self.engine, service="shop-db")

    def add(self, db, marker, amount):
        db.add(self.model(marker=marker, amount=amount))

    def execute(self, db, statement):
        return db.execute(self.text(statement))

    def count(self, marker):
        with self.engine.connect() as connection:
            return connection.scalar(self.text(SUM + ":marker"), {"marker": marker})

    def block(self):
        with self.engine.connect() as connection:
            self.execute(connection, BLOCK)


class AsyncSQLAlchemyEffects(SQLAlchemyEffects):
    def connect(self, url, **pool):
        from sqlalchemy.ext.asyncio import create_async_engine

        from assent_tx.sqlalchemy import AsyncSQLAlchemy

        query = {"ssl" if name == "sslmode" else name: value for name, value in url.query.items()}
        self.engine = create_async_engine(url.set(drivername="postgresql+asyncpg", query=query), **pool)
        self.adapter = AsyncSQLAlchemy(self.engine, service="shop-db")

    async def perform(self, db, payload):
        op = payload["op"]
        self.add(db, str(payload.get("marker")), 1)
        if op == "violate":
            self.add(db, payload["marker"], 0)
        if op in SQL:
            with ignoring(op):
                await self.execute(db, SQL[op])
        await asyncio.sleep(payload.get("ms", 0) / 1000)
        return finish(payload)

    async def count(self, marker):
        async with self.engine.connect() as connection:
            return await connection.scalar(self.text(SUM + ":marker"), {"marker": marker})

    async def block(self):
        async with self.engine.connect() as connection:
            await self.execute(connection, BLOCK)


class DjangoEffects(Synchronous):
    def __init__(self, pool_size):
        import django
        from django.conf import settings
        from django.db import models

        url = urlsplit(DSN)
        database = {
            "ENGINE": "django.db.backends.postgresql",
            "NAME": url.path[1:],
            "USER": url.username,
            "PASSWORD": url.password,
            "HOST": url.hostname,
            "PORT": url.port,
            "ATOMIC_REQUESTS": True,
            "OPTIONS": {"pool": {"min_size": 1, "max_size": pool_size}},
        }
        settings.configure(
            DATABASES={"default": database},
            MIDDLEWARE=["django.middleware.csrf.CsrfViewMiddleware"],
            ALLOWED_HOSTS=["127.0.0.1"],
            ROOT_URLCONF="__main__",
        )
        django.setup()
        from assent_tx.django import Django

        class Effect(models.Model):
            marker = models.TextField()
            amount = models.IntegerField()

            class Meta:
                app_label, db_table = "conformance", "conformance_effect"

        self.model, self.adapter = Effect, Django(using="default", service="shop-db")

    def add(self, db, marker, amount):
        self.model.objects.create(marker=marker, amount=amount)

    def execute(self, db, statement):
        with db.cursor() as cursor:
            cursor.execute(statement)

    def count(self, marker):
        return sum(self.model.objects.filter(marker=marker).values_list("amount", flat=True))

    def block(self):
        from django.db import connection

        self.execute(connection, BLOCK)


ADAPTERS = {"sqlalchemy": SQLAlchemyEffects, "sqlalchemy-async": AsyncSQLAlchemyEffects, "django": DjangoEffects}
