"""Background jobs of the blocking client."""

import ssl
from contextvars import ContextVar
from queue import SimpleQueue

from assent_tx._io import BlockingIO

trace = ContextVar("trace", default="none")


def test_each_periodic_job_runs_in_the_context_of_its_caller():
    io = BlockingIO(ssl.create_default_context())
    seen = {"first": SimpleQueue(), "second": SimpleQueue()}

    def start(name):
        async def heartbeat():
            seen[name].put(trace.get())

        token = trace.set(name)
        try:
            return io.every(0.01, heartbeat)
        finally:
            trace.reset(token)

    cancels = [start(name) for name in seen]
    try:
        for name, traces in seen.items():
            assert [traces.get(timeout=60), traces.get(timeout=60)] == [name, name]
    finally:
        for cancel in cancels:
            cancel()
