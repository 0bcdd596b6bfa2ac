"""The program for `assent conformance client`. Its argument names the adapter."""

import asyncio
import json
import sys
import threading
import time
from contextlib import contextmanager, nullcontext, suppress

from effects import ADAPTERS

from assent_tx import (
    Aborted,
    AsyncClient,
    Client,
    Lock,
    Operation,
    OutcomeUnknown,
    Rejected,
    Replayed,
    ResultsOmittedError,
)

effects = ADAPTERS[sys.argv[1]](pool_size=10)
output = threading.Lock()


def locks(fields):
    return [Lock(lock["key"], lock["mode"]) for lock in fields.get("locks") or []]


class Request:
    """Its methods return whatever the client does, which the asynchronous program then awaits."""

    def __init__(self, line, client_class, sleep):
        self.fields, self.sleep = json.loads(line), sleep
        self.response = {"n": self.fields["n"], "outcome": "committed"}
        own = effects.adapter if "own" in self.fields else None
        self.client = client_class(self.fields["endpoints"], token=self.fields["token"], own=own)

    def call(self, function):
        fields, client = self.fields, self.client
        options = {
            name: fields[f"{name}_ms"] / 1000
            for name in ("deadline", "timeout", "idle_timeout")
            if f"{name}_ms" in fields
        }
        options |= {name: fields[name] for name in ("tries", "labels", "idempotency_key") if name in fields}
        if submit := fields.get("submit"):
            operations = [Operation(**op | {"locks": locks(op)}) for op in submit["operations"]]
            return client.submit(operations, **options, **({"id": submit["id"]} if "id" in submit else {}))
        if "run" in fields and "join" not in fields:
            own = fields.get("own", {})
            return client.run(function, locks=locks(own), lock_at_begin=own.get("named", False), **options)
        self.response["outcome"] = "ok"
        if "join" in fields:
            headers = (
                {"assent-transaction": fields["join"], "assent-call": fields.get("call", "")} if fields["join"] else {}
            )
            return client.join_tx(headers, function, locks=locks(fields["own"]), deadline=options["deadline"])
        return (
            client.get(fields["get"], **options) if "get" in fields else client.rollback(fields["rollback"], **options)
        )

    def begin(self, tx):
        self.response |= {"id": tx.id, "tries": self.response.get("tries", 0) + 1, "results": []}

    def take(self, step, tx):
        match step:
            case {"now": op}:
                return tx.now(op["service"], op["payload"], locks=locks(op))
            case {"defer": op}:
                return tx.defer(op["service"], op["payload"], locks=locks(op))
            case {"act": op}:
                return tx.act(op["service"], op["action"], op["payload"], locks=locks(op))
            case {"after_commit": op}:
                return tx.after_commit(op["service"], op["action"], op["payload"], order=op.get("order"))
            case {"lock": [lock]}:
                return tx.lock(lock["service"], Lock(lock["key"], lock["mode"]))
            case {"lock": several}:
                by_service = {}
                for lock in several:
                    by_service.setdefault(lock["service"], []).append(Lock(lock["key"], lock["mode"]))
                return tx.lock(by_service)
            case {"own": {"op": "sql", "sql": statement}}:
                return effects.execute(tx.db, statement)
            case {"wait": True}:
                return self.sleep(3600) if effects.adapter.is_async else tx.aborted.wait()
            case {"own": payload}:
                return effects.perform(tx.db, payload)
            case {"sleep_ms": ms}:
                return self.sleep(ms / 1000)
        raise RuntimeError(step["throw"])

    @contextmanager
    def taking(self, step):
        self.response["results"].append(None)
        with suppress(Exception) if step.get("catch") else nullcontext():
            yield

    def record(self, step, result):
        if "now" in step or "act" in step:
            self.response["results"][-1] = result

    def returned(self, transaction):
        if transaction:
            self.response |= {"id": transaction.id, "state": transaction.state}
            if transaction.replayed and transaction.idempotency_key:
                self.response["outcome"] = "replayed"
            if self.fields.get("submit", {}).get("read"):
                self.read(transaction)

    def read(self, transaction):
        try:
            pairs = zip(self.fields["submit"]["operations"], transaction.branches, strict=False)
            self.response["results"] = [b.result if "action" in op else next(iter(b.results), None) for op, b in pairs]
        except ResultsOmittedError:
            self.response["omitted"] = True

    @contextmanager
    def responding(self):
        try:
            yield
        except Replayed as replay:
            self.returned(replay.transaction)
        except asyncio.CancelledError:
            self.response |= {"outcome": "unknown", "message": "canceled"}
        except Exception as error:
            outcome = {Aborted: "aborted", Rejected: "rejected", OutcomeUnknown: "unknown"}.get(type(error), "thrown")
            self.response |= {"outcome": outcome, "message": f"{type(error).__name__}: {error}"}
            names = "id", "reason", "service", "code", "position"
            self.response |= {name: getattr(error, name) for name in names if hasattr(error, name)}
        with output:
            print(json.dumps(self.response, default=float), flush=True)


def serve(line):
    request = Request(line, Client, time.sleep)

    def function(tx):
        request.begin(tx)
        for step in request.fields["run"]:
            with request.taking(step):
                request.record(step, request.take(step, tx))

    with request.responding(), request.client:
        request.returned(request.call(function))
    effects.adapter.release()


async def serve_async(line):
    request = Request(line, AsyncClient, asyncio.sleep)

    async def function(tx):
        request.begin(tx)
        for step in request.fields["run"]:
            with request.taking(step):
                request.record(step, await request.take(step, tx))

    with request.responding():
        async with request.client:
            request.returned(await request.call(function))


async def main_async():
    running = {}
    async with asyncio.TaskGroup() as tasks:
        while line := await asyncio.to_thread(sys.stdin.readline):
            fields = json.loads(line)
            if "cancel" in fields:
                running[fields["cancel"]].cancel()
            else:
                running[fields["n"]] = tasks.create_task(serve_async(line))


features = [
    "codes",
    "positions",
    "submit",
    "run",
    "get",
    "labels",
    "order",
    "big_integers",
    "own",
    "join",
    "join_steps",
    "calls",
    "bounded_pool",
    "idempotency_keys",
    "bounded_retries",
    "stop_on_abort",
    "named_branches",
    "results",
]
if effects.adapter.is_async:  # a thread cannot be canceled
    features.append("cancel")
print(json.dumps({"features": features}), flush=True)
if effects.adapter.is_async:
    asyncio.run(main_async())
else:
    for line in sys.stdin:
        threading.Thread(target=serve, args=(line,)).start()
