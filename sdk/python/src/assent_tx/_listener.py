"""An HTTP server for one participant, so that the coordinator's calls need none of the application's workers."""

import socket
import threading
from collections.abc import Callable
from contextlib import suppress
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer
from typing import Any

from ._errors import UsageError
from ._io import watch_forks
from ._settings import log
from ._web import MAX_BODY, Request, Response

_MAX_CONNECTIONS = 2048  # slow charges from several nodes must leave room for commits
_IDLE_SECONDS = 120
_FLUSH_WAIT = 1.0


def parse_address(address: str) -> tuple[str, int]:
    host, _, port = address.rpartition(":")
    if not host or not port.isdecimal() or not 0 < int(port) < 65536:
        raise UsageError(f"listen={address!r} is not an address such as 127.0.0.1:8001")
    return host.strip("[]"), int(port)


class Listener(ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True
    request_queue_size = _MAX_CONNECTIONS

    def __init__(self, host: str, port: int, serve: Callable[[Request], Response]):
        self.allow_reuse_port = port != 0  # the workers of one server share the port
        self.address_family = socket.AF_INET6 if ":" in host else socket.AF_INET
        super().__init__((host, port), _Handler)
        self.serve = serve
        self._connections: set[socket.socket] = set()
        self._closed_one = threading.Condition()
        self._thread = threading.Thread(target=self.serve_forever, args=(0.1,), name="assent-listener", daemon=True)
        self._thread.start()
        watch_forks(self)

    def after_fork(self) -> None:
        # A child must not keep the sockets open, because nothing would serve them after its parent has died.
        for inherited in self.socket, *self._connections:
            if (descriptor := inherited.detach()) >= 0:
                socket.close(descriptor)
        self._connections, self._closed_one = set(), threading.Condition()

    def verify_request(self, request: Any, client_address: Any) -> bool:
        self._connections.add(request)
        return len(self._connections) <= _MAX_CONNECTIONS

    def close_request(self, request: Any) -> None:
        super().close_request(request)
        with self._closed_one:
            self._connections.discard(request)
            self._closed_one.notify_all()

    def handle_error(self, request: Any, client_address: Any) -> None:
        log.debug("the connection from %s failed", client_address, exc_info=True)

    def stop(self) -> None:
        """Stop accepting calls. Those in progress still get their responses."""
        if self._thread.is_alive():  # not in a forked child
            self.shutdown()
        self.server_close()
        for connection in list(self._connections):
            with suppress(OSError):
                connection.shutdown(socket.SHUT_RD)

    def flush(self) -> None:
        """After `stop`, give the connections a moment to read their last request, or to write its response."""
        with self._closed_one:
            self._closed_one.wait_for(lambda: not self._connections, _FLUSH_WAIT)


class _Handler(BaseHTTPRequestHandler):
    server: Listener
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    timeout = _IDLE_SECONDS

    def do_POST(self) -> None:
        headers = {name.lower(): ",".join(self.headers.get_all(name, ())) for name in self.headers}
        length = headers.get("content-length", "0")
        if "transfer-encoding" in headers or not length.isdecimal():
            self.send_error(411)
            return
        if int(length) > MAX_BODY:
            self.send_error(413)
            return
        path, _, query = self.path.partition("?")
        body = self.rfile.read(int(length))
        response = self.server.serve(Request(self.command, path, query, headers, body, self.client_address[0]))
        self.send_response_only(response.status)
        for name, value in response.headers(may_close=True).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(response.body)

    do_GET = do_POST

    def log_message(self, format: str, *args: Any) -> None:
        log.debug(format, *args)
