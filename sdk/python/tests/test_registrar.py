"""Registration with a cluster that is too old for the optional fields."""

import json
import queue
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import pytest

from assent_tx import UsageError
from assent_tx._registrar import Registrar, zone_name
from assent_tx._settings import Settings

CLUSTER = "a" * 32


@pytest.mark.parametrize(("reason", "status"), [("UNKNOWN_FIELD", 400), ("UPGRADE_PENDING", 503)])
def test_optional_fields_are_added_after_an_upgrade(reason: str, status: int) -> None:
    accepted: queue.Queue[dict[str, Any]] = queue.Queue()
    rejections = [reason] * 3

    class Node(BaseHTTPRequestHandler):
        def respond(self) -> None:
            body = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or "{}")
            code, response = 200, json.dumps({"cluster": CLUSTER, "renew_after": "10ms"})
            if "own_watermark" in body and rejections:
                code, response = status, json.dumps({"details": [{"domain": "assent", "reason": rejections.pop()}]})
            elif self.command == "PUT":
                accepted.put(body)
            self.send_response(code)
            self.send_header("Assent-Cluster", CLUSTER)
            self.send_header("Content-Length", str(len(response)))
            self.end_headers()
            self.wfile.write(response.encode())

        do_GET = do_PUT = do_POST = do_DELETE = respond

    with ThreadingHTTPServer(("127.0.0.1", 0), Node) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        url = f"http://127.0.0.1:{server.server_port}"
        complete = {"instance": "i", "zone": "eu-1a", "own_watermark": True, "http": {"in_doubt": url}}
        registrar = Registrar(Settings([url], None, None), "s", url, complete, None)
        try:
            assert accepted.get(timeout=60) == {"instance": "i"}
            assert accepted.get(timeout=60) == complete
        finally:
            registrar.stop()
            server.shutdown()


def test_zone_comes_from_the_option_or_the_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("ASSENT_ZONE", " eu-1a\n")
    assert (zone_name(None), zone_name("b"), zone_name("")) == ("eu-1a", "b", "")
    with pytest.raises(UsageError, match="not a valid zone"):
        zone_name("a,b")
