"""The Python service of the checkout."""

import os

import httpx2
import uvicorn
from fastapi import FastAPI
from pydantic import BaseModel
from sqlalchemy import create_engine, text
from sqlalchemy.orm import Session

import assent_tx
from assent_tx import ExternalCall, Participant
from assent_tx.sqlalchemy import SQLAlchemy


class Address(BaseModel):
    city: str


class AddressV2(Address):
    zip: str | None = None


class SaleV1(BaseModel):
    order: str
    card: str
    address: Address


class SaleV2(SaleV1):
    address: AddressV2
    discount: int = 0


Sale = SaleV1 if os.environ["VERSION"] == "1" else SaleV2
port = int(os.environ["PORT"])
provider = httpx2.Client(base_url=os.environ["PROVIDER_URL"], timeout=60, trust_env=False)
engine = create_engine(os.environ["DATABASE_URL"].replace("postgresql:", "postgresql+psycopg:"))
service = Participant("python", SQLAlchemy(engine), url=f"http://127.0.0.1:{port}/assent")


def store(db: Session, kind: str, sale: Sale) -> None:
    db.execute(text("INSERT INTO effect VALUES (:kind, :sale)"), {"kind": kind, "sale": sale.model_dump_json()})


def post(path: str, sale: Sale, call: ExternalCall) -> httpx2.Response:
    return provider.post(path, json=sale.model_dump(), headers={"Idempotency-Key": call.idempotency_key})


@service.operation(locks=["orders/{order}"])
def bill(db: Session, sale: Sale) -> None:
    store(db, "bill", sale)


@service.action
def ship(db: Session, sale: Sale) -> None:
    store(db, "ship", sale)


@ship.undo
def unship(db: Session, sale: Sale, result: None) -> None:
    store(db, "unship", sale)


@service.action
def receipt(db: Session, sale: Sale) -> None:
    store(db, "receipt", sale)


@service.external_action
def charge(sale: Sale, call: ExternalCall) -> str:
    response = post("/charges", sale, call)
    if response.status_code == 402:
        # Not imported by name, because this program also runs on 0.16.0.
        raise assent_tx.Declined("the card was declined", code="card_declined")
    return response.raise_for_status().json()["id"]


@charge.undo
def refund(sale: Sale, charge_id: str, call: ExternalCall) -> None:
    post(f"/charges/{charge_id}/refund", sale, call).raise_for_status()


app = FastAPI(lifespan=service.lifespan)
app.mount("/assent", service.asgi())
uvicorn.run(app, port=port, log_level="warning")
