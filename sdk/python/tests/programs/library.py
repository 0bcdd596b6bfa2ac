"""A FastAPI application with default settings. It is both a client and a participant, on one engine."""

import os

from fastapi import FastAPI, HTTPException
from pydantic import BaseModel
from sqlalchemy import create_engine, update
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column, sessionmaker

from assent_tx import Aborted, Client, Participant, Tx
from assent_tx.sqlalchemy import SQLAlchemy


class Base(DeclarativeBase): ...


class Counter(Base):
    __abstract__ = True
    id: Mapped[int] = mapped_column(primary_key=True)
    loans: Mapped[int]
    visits: Mapped[int]


class Reader(Counter):
    __tablename__ = "reader"


class Book(Counter):
    __tablename__ = "book"


class Loan(BaseModel):
    reader: int
    book: int


sessions = sessionmaker(create_engine(os.environ["DATABASE_URL"]))
assent = Client(own=SQLAlchemy(sessions, service="readers"))
books = Participant(
    os.environ.get("BOOKS_SERVICE", "books"), SQLAlchemy(sessions), url=os.environ["APP_URL"] + "/assent"
)


@books.operation(locks=["books/{book}"])
def lend(db: Session, loan: Loan) -> None:
    db.get(Book, loan.book).loans += 1  # only the key prevents a lost update


@assent.transactional(locks=lambda loan: f"readers/{loan.reader}")
def borrow(tx: Tx[Session], loan: Loan) -> None:
    tx.defer(books.name, {"op": "lend", **loan.model_dump()})
    tx.db.get(Reader, loan.reader).loans += 1


app = FastAPI(lifespan=books.lifespan)
app.mount("/assent", books.asgi())


@app.post("/loans")
def create_loan(loan: Loan) -> None:
    try:
        borrow(loan)
    except Aborted as error:
        raise HTTPException(409, error.reason) from error


@app.post("/visits/{id}")
def visit(id: int) -> None:
    for model in Reader, Book:
        with sessions.begin() as db:
            db.execute(update(model).where(model.id == id).values(visits=model.visits + 1))
