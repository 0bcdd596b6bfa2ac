"""The clients against scripted nodes that are overloaded, slow or frozen."""

import asyncio
import json
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from typing import Any

import pytest
from support import eventually, wsgi_server

from assent_tx import AssentError, AsyncClient, Client, Operation, Rejected

Submit = Callable[[str, float], bool]


class Node:
    """Responds to a submission as the name of its service says."""

    def __init__(self, cleanup: ExitStack):
        self.frozen = False
        self.paths: set[str] = set()
        self.ids: set[str] = set()
        self._ended = threading.Event()
        server = cleanup.enter_context(wsgi_server(self._serve))
        server.socket.listen(256)
        self.url: str = server.url
        cleanup.callback(self._ended.set)

    def _serve(self, environ: dict[str, Any], start: Callable[..., Any]) -> list[bytes]:
        self.paths.add(environ["PATH_INFO"])
        if self.frozen:
            self._ended.wait()
        request = environ["wsgi.input"].read(int(environ.get("CONTENT_LENGTH") or 0))
        status, body = self._respond(json.loads(request)) if request else (200, {})
        start(f"{status} Scripted", [("Assent-Cluster", "c")])
        return [json.dumps(body).encode()]

    def _respond(self, submission: dict[str, Any]) -> tuple[int, dict[str, Any]]:
        id, service = submission["id"], submission["operations"][0]["service"]
        is_first = id not in self.ids
        self.ids.add(id)
        if service == "locked":
            self._ended.wait()
        if is_first and service == "waiting":
            return 504, {"details": [{"domain": "assent", "reason": "OUTCOME_UNKNOWN"}]}
        if service == "busy" or (is_first and service == "quiet"):
            info = {"domain": "assent", "reason": "OVERLOADED", "metadata": {"service": service}}
            return 429, {"details": [info, {"retryDelay": "300s" if service == "busy" else "0.100s"}]}
        return 200, {"id": id, "state": "committed"}


@pytest.fixture
def nodes() -> Iterator[list[Node]]:
    with ExitStack() as cleanup:
        yield [Node(cleanup), Node(cleanup)]


@pytest.fixture(params=["deadline", "cancellation"])
def submit(request: pytest.FixtureRequest, nodes: list[Node]) -> Iterator[Submit]:
    """Yields a function that reports whether a submission has committed within some seconds."""
    urls = [node.url for node in nodes]
    async_client = AsyncClient(urls)

    def commits(service: str, seconds: float) -> bool:
        operations = [Operation(service, 1)]
        try:
            if request.param == "deadline":
                client.submit(operations, deadline=seconds)
            else:
                asyncio.run(asyncio.wait_for(async_client.submit(operations), seconds))
        except AssentError, TimeoutError:
            return False
        return True

    with Client(urls) as client:
        yield commits


def test_short_calls_leave_a_frozen_node_and_lock_waits_do_not_lead_to_one(nodes: list[Node], submit: Submit) -> None:
    assert submit("bank", 60)
    spare, used = sorted(nodes, key=lambda node: len(node.ids))
    spare.frozen = True
    assert submit("waiting", 60)
    assert not submit("locked", 0.2)
    assert submit("bank", 60)
    assert "/v1/transactions" not in spare.paths

    spare.frozen = False
    used.frozen = True
    eventually(lambda: submit("bank", 0.2))


def test_a_new_client_gets_past_a_frozen_node(nodes: list[Node], submit: Submit) -> None:
    nodes[0].frozen = True
    eventually(lambda: submit("bank", 0.2))


def test_a_flood_spends_only_the_retries_of_its_own_service(nodes: list[Node]) -> None:
    async def main() -> None:
        async with AsyncClient([nodes[0].url]) as client:
            await client.submit([Operation("bank", 1)])
            busy = [Operation("busy", 1)]
            # A request that times out spends no retry, so only a few are in flight at a time.
            flood: list[asyncio.Task[Any]] = []
            while len(flood) < 200 and not any(task.done() for task in flood):
                flood.extend(asyncio.create_task(client.submit(busy, deadline=600)) for _ in range(10))
                await asyncio.to_thread(eventually, lambda: len(nodes[0].ids) > len(flood))
            ended, _ = await asyncio.wait(flood, timeout=120, return_when=asyncio.FIRST_COMPLETED)
            with pytest.raises(Rejected, match="OVERLOADED"):
                ended.pop().result()
            assert len(nodes[0].ids) > 100
            await asyncio.gather(*(client.submit([Operation("quiet", 1)]) for _ in range(20)))
            for task in flood:
                task.cancel()
            await asyncio.gather(*flood, return_exceptions=True)

    asyncio.run(main())
