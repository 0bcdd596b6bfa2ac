"""The program for `assent conformance participant`. Its argument names the adapter."""

import asyncio
import json
import os
import sys

import uvicorn
from effects import ADAPTERS, check, finish
from pydantic import BaseModel

from assent_tx import Declined, ExternalCall, Participant, Refusal

PORT = int(os.environ["PORT"])
FEATURES = json.dumps(
    {
        "features": [
            "forget",
            "incarnations",
            "one_cluster",
            "external",
            "shared_pool",
            "codes",
            "positions",
            "contracts",
        ]
    }
)

effects = ADAPTERS[sys.argv[1]](pool_size=10)
service = Participant("ledger", effects.adapter, url=f"http://127.0.0.1:{PORT}/assent")
for op in "add", "refuse", "throw", "slow", "violate", "conflict", "swallow", "commit":
    service.operation(name=op)(effects.perform)
add = service.action(name="add")(effects.perform)
add.undo(lambda db, payload, result: effects.add(db, payload["marker"], -1))
add.validate(check)


@service.external_action
def charge(payload, call):
    return {"key": call.idempotency_key, "marker": finish(payload)["marker"]}


@charge.undo
def refund(payload, result, call):
    assert result == {"key": call.do_key, "marker": payload["marker"]}
    assert call.idempotency_key != call.do_key


class Address(BaseModel):
    city: str


class Line(BaseModel):
    sku: str


class Price(BaseModel):
    cents: int


class Notes(BaseModel, extra="ignore"):
    text: str | None = None


class Marked(BaseModel):
    marker: str


class Bill(Marked):
    amount: int
    address: Address | None = None
    lines: list[Line] = []
    prices: dict[str, Price] = {}
    notes: Notes | None = None


@service.action(timeout=7)
@service.operation
def bill(db: object, payload: Bill) -> None:
    effects.add(db, payload.marker, 1)


@bill.undo
def cancel(db: object, payload: Marked, result: None) -> None:
    effects.add(db, payload.marker, -1)


@service.external_action
def pay(payload: Bill, call: ExternalCall) -> Marked:
    if payload.amount < 0:
        raise Declined("the card was declined", code="card_declined")
    if payload.amount == 0:
        raise Refusal("there is nothing to pay")
    return Marked(marker=payload.marker)


@pay.undo
def pay_back(payload: Marked, result: Marked, call: ExternalCall) -> None:
    pass


if sys.argv[1] == "django":
    from django.core.asgi import get_asgi_application
    from django.http import HttpResponse
    from django.urls import include, path

    urlpatterns = [
        path("assent/", include(service.urls)),
        path("features", lambda request: HttpResponse(FEATURES)),
        path("block", lambda request: HttpResponse(effects.block())),
        path("effects/<marker>", lambda request, marker: HttpResponse(str(effects.count(marker)))),
    ]
    app = get_asgi_application()
    service.start()
else:
    from starlette.applications import Starlette
    from starlette.concurrency import run_in_threadpool
    from starlette.responses import Response
    from starlette.routing import Mount, Route

    async def count(request):
        marker = request.path_params["marker"]
        counting = effects.count(marker) if effects.adapter.is_async else asyncio.to_thread(effects.count, marker)
        return Response(str(await counting))

    async def block(request):
        return Response(await (effects.block() if effects.adapter.is_async else run_in_threadpool(effects.block)))

    routes = [
        Mount("/assent", service.asgi()),
        Route("/features", Response(FEATURES)),
        Route("/block", block),
        Route("/effects/{marker}", count),
    ]
    app = Starlette(routes=routes, lifespan=service.lifespan)

uvicorn.run(app, port=PORT, log_level="warning")
