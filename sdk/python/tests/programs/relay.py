"""The Python service of the audited transfer across all languages."""

import asyncio
import logging
import os
import random
from contextlib import AsyncExitStack, asynccontextmanager

import httpx2
import uvicorn
from fastapi import FastAPI, Request, Response
from pydantic import BaseModel
from sqlalchemy import make_url, text
from sqlalchemy.exc import DBAPIError
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

from assent_tx import AsyncClient, Operation, OutcomeUnknown, Participant
from assent_tx.sqlalchemy import AsyncSQLAlchemy, async_reserve_first

PORT = int(os.environ["PORT"])
log = logging.getLogger("relay")


def engine():
    """Each role has its own pool, because a transfer holds its connection while it waits for another relay."""
    url = make_url(os.environ["DATABASE_URL"]).set(drivername="postgresql+psycopg")
    return create_async_engine(url, pool_pre_ping=True)


transfers = AsyncClient(own=AsyncSQLAlchemy(engine(), service=os.environ["OWN_SERVICE"]))
joins = AsyncClient(own=AsyncSQLAlchemy(engine(), service=os.environ["OWN_SERVICE"]))
service = Participant(os.environ["SERVICE"], AsyncSQLAlchemy(engine()), url=f"http://127.0.0.1:{PORT}/assent")
local_commits = engine()
http = httpx2.AsyncClient(timeout=30, trust_env=False)


class Change(BaseModel):
    account: int
    amount: int


class Entry(Change):
    transfer: str


class Joined(Change):
    url: str


class Deferred(Change):
    service: str


class Transfer(Entry):
    join: list[Joined] = []
    defer: list[Deferred] = []


async def book(db, entry, kind):
    values = {"transfer": entry.transfer, "account": entry.account, "amount": entry.amount, "kind": kind}
    await db.execute(text("UPDATE account SET balance = balance + :amount WHERE id = :account"), values)
    await db.execute(text("INSERT INTO entry (transfer, kind, amount) VALUES (:transfer, :kind, :amount)"), values)


@service.operation(locks=["account/{account}"])
async def apply(db, entry: Entry):
    await book(db, entry, "operation")


@asynccontextmanager
async def lifespan(app):
    async with AsyncExitStack() as stack:
        while True:
            try:
                await stack.enter_async_context(service.lifespan(app))
                break
            except DBAPIError as error:  # the database may be down too
                log.warning("cannot start yet: %s", error)
                await asyncio.sleep(0.2)
        yield


app = FastAPI(lifespan=lifespan)
app.mount("/assent", service.asgi())


@app.get("/health")
def health():
    try:
        service.wait_registered(0)
    except TimeoutError:
        return Response(status_code=503)
    return {}


@app.post("/join")
async def join(entry: Entry, request: Request):
    try:
        await joins.join(request.headers, lambda db: book(db, entry, "joined"), locks=[f"account/{entry.account}"])
    except Exception as error:
        return Response(str(error), status_code=409)
    return {}


@transfers.transactional(locks=lambda t: [f"account/{t.account}"], labels=lambda t: {"transfer": t.transfer})
async def run_transfer(tx, t: Transfer):
    await book(tx.db, t, "own")
    for other in t.join:
        body = {"transfer": t.transfer, "account": other.account, "amount": other.amount}
        (await http.post(other.url, json=body, headers=tx.headers())).raise_for_status()
    for other in t.defer:
        await tx.defer(other.service, payload_for(t, other))


def payload_for(t: Transfer, other: Deferred) -> dict[str, object]:
    return {"op": "apply", "transfer": t.transfer, "account": other.account, "amount": other.amount}


async def reserve_transfer(t: Transfer) -> None:
    operations = [Operation(other.service, payload_for(t, other)) for other in t.defer]
    options = {"locks": [f"account/{t.account}"], "labels": {"transfer": t.transfer}}
    async with (
        AsyncSession(local_commits) as db,
        async_reserve_first(transfers, db, os.environ["OWN_SERVICE"], operations, **options),
    ):
        await book(db, t, "own")


@app.post("/transfer")
async def transfer(t: Transfer):
    try:
        reserves_first = not t.join and random.random() < 0.5  # no service can join a local commit
        await (reserve_transfer if reserves_first else run_transfer)(t)
    except OutcomeUnknown:
        return {"outcome": "unknown"}
    except Exception as error:
        log.warning("%s: %r", t.transfer, error)
        return {"outcome": "aborted"}
    return {"outcome": "committed"}


uvicorn.run(app, port=PORT, log_level="warning", timeout_keep_alive=120)
