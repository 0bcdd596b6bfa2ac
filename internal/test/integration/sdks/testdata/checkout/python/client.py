"""The Python client of the checkout."""

import json
import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from sqlalchemy import create_engine, text
from sqlalchemy.orm import Session

from assent_tx import Aborted, Client, Operation, OutcomeUnknown
from assent_tx.sqlalchemy import commit, reserve_first

engine = create_engine(os.environ["DATABASE_URL"].replace("postgresql:", "postgresql+psycopg:"))
assent = Client(fail_fast=True)


def place(order: dict[str, Any]) -> None:
    key = order["order"]
    operations = [Operation(op["service"], op["payload"], action=op.get("action")) for op in order["operations"]]
    insert = text("INSERT INTO effect VALUES ('order', :sale)").bindparams(sale=json.dumps({"order": key}))
    match order["way"]:
        case "submit":
            assent.submit(operations, idempotency_key=key)
        case "commit":
            with Session(engine) as session:
                session.execute(insert)
                commit(assent, session, "shop-db", operations, idempotency_key=key)
        case "reserve first":
            with Session(engine) as session, reserve_first(assent, session, "shop-db", operations, idempotency_key=key):
                session.execute(insert)


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.respond({})

    def do_POST(self) -> None:
        try:
            place(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
        except Exception as error:
            outcome = "unknown" if isinstance(error, OutcomeUnknown) else "aborted"
            self.respond({"outcome": outcome, "code": error.code if isinstance(error, Aborted) else None, "error": repr(error)})
        else:
            self.respond({"outcome": "committed"})

    def respond(self, body: dict[str, str | None]) -> None:
        self.send_response_only(200)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())


class Server(ThreadingHTTPServer):
    request_queue_size = 128


Server(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
