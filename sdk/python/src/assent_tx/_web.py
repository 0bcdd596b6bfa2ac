"""Requests and responses, and their translation to WSGI and ASGI."""

from collections.abc import Awaitable, Callable, Iterable, Mapping, MutableMapping
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Any
from wsgiref.types import StartResponse, WSGIApplication, WSGIEnvironment

from . import _json
from ._settings import is_loopback_address

MAX_BODY = 20 << 20

type Message = MutableMapping[str, Any]
type Receive = Callable[[], Awaitable[Message]]
type Send = Callable[[Message], Awaitable[None]]
type ASGIApplication = Callable[[Message, Receive, Send], Awaitable[None]]


@dataclass(frozen=True, slots=True)
class Request:
    method: str
    path: str
    query: str
    headers: Mapping[str, str]  # with lowercase names
    body: bytes  # may be cut off once it exceeds MAX_BODY
    peer: str

    def is_local(self) -> bool:
        """Whether the request comes from this machine, as far as proxies reveal."""
        hops = self.headers.get("x-forwarded-for", self.peer).split(",")
        return "forwarded" not in self.headers and all(map(is_loopback_address, [self.peer, *hops]))


@dataclass(frozen=True, slots=True)
class Response:
    status: int
    body: bytes
    extra_headers: Mapping[str, str] = field(default_factory=dict)
    closes: bool = False  # the connection should end after this response

    def with_headers(self, headers: Mapping[str, str]) -> Response:
        return Response(self.status, self.body, {**self.extra_headers, **headers}, self.closes)

    def headers(self, *, may_close: bool = False) -> dict[str, str]:
        """`may_close` permits the header Connection, which WSGI and HTTP/2 forbid."""
        headers = {"content-type": "application/json", "content-length": str(len(self.body)), **self.extra_headers}
        if self.status == 401:
            headers["www-authenticate"] = "Assent-Signature"
        if self.closes and may_close:
            headers["connection"] = "close"
        return headers


class HTTPError(Exception):
    """Ends a call with a response that is neither a vote nor an outcome."""

    def __init__(self, status: int, message: str):
        super().__init__(message)
        self.response = Response(status, _json.dumps({"error": message}))


def wsgi(serve: Callable[[Request], Response]) -> WSGIApplication:
    def application(environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        headers = {
            name.removeprefix("HTTP_").replace("_", "-").lower(): value
            for name, value in environ.items()
            if name.startswith(("HTTP_", "CONTENT_"))
        }
        length = headers.get("content-length", "")
        # Without a length, only a server that ends the stream can be read without blocking.
        size = int(length) if length.isdecimal() else MAX_BODY + 1 if environ.get("wsgi.input_terminated") else 0
        body = environ["wsgi.input"].read(min(size, MAX_BODY + 1))
        path, query = environ.get("PATH_INFO", ""), environ.get("QUERY_STRING", "")
        response = serve(Request(environ["REQUEST_METHOD"], path, query, headers, body, environ.get("REMOTE_ADDR", "")))
        start_response(f"{response.status} {HTTPStatus(response.status).phrase}", list(response.headers().items()))
        return [response.body]

    return application


def is_http1(scope: Mapping[str, Any]) -> bool:
    return scope.get("http_version") in ("1.0", "1.1")


def asgi(
    serve: Callable[[Request], Awaitable[Response]], lifespan: Callable[[], AbstractAsyncContextManager[None]]
) -> ASGIApplication:
    async def application(scope: Message, receive: Receive, send: Send) -> None:
        if scope["type"] == "lifespan":
            await _live(lifespan(), receive, send)
        elif scope["type"] == "http":
            body, more = bytearray(), True
            while more and len(body) <= MAX_BODY:
                message = await receive()
                body += message.get("body", b"")
                more = message.get("more_body", False)
            headers = {name.decode("latin-1").lower(): value.decode("latin-1") for name, value in scope["headers"]}
            query = scope["query_string"].decode("latin-1")
            peer = (scope.get("client") or [""])[0]
            response = await serve(Request(scope["method"], scope["path"], query, headers, bytes(body), peer))
            headers = response.headers(may_close=is_http1(scope))
            fields = [(name.encode(), value.encode()) for name, value in headers.items()]
            await send({"type": "http.response.start", "status": response.status, "headers": fields})
            await send({"type": "http.response.body", "body": response.body})

    return application


async def _live(lifespan: AbstractAsyncContextManager[None], receive: Receive, send: Send) -> None:
    phase = (await receive())["type"]
    try:
        async with lifespan:
            await send({"type": f"{phase}.complete"})
            phase = (await receive())["type"]
    except Exception as error:  # a server takes an exception to mean that lifespans are not supported
        await send({"type": f"{phase}.failed", "message": str(error)})
    else:
        await send({"type": f"{phase}.complete"})
