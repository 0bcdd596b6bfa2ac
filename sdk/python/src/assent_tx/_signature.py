"""Verification of the coordinator's signatures, which follow Standard Webhooks."""

import base64
import hmac
import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress

from ._errors import UsageError
from ._settings import Watched, env, lines
from ._web import HTTPError, Request

_MAX_SKEW = 3600
ACTION_HEADERS = [
    f"assent-{name}"
    for name in (
        *("action", "attempt", "branch", "cluster", "forgotten-below", "identity", "service"),
        *("shard", "shards", "term", "token", "transaction", "when"),
    )
]


def _parse(texts: Iterable[str]) -> list[bytes]:
    keys = []
    for text in map(str.strip, texts):
        key = b""
        with suppress(ValueError):
            key = base64.b64decode(text.removeprefix("whsec_"), validate=True)
        if not text.startswith("whsec_") or not 24 <= len(key) <= 64:
            raise UsageError(
                "a key is whsec_ followed by 24 to 64 bytes in base64: `assent service key NAME` prints it"
            )
        keys.append(key)
    if not keys:
        raise UsageError("the list or file of keys is empty")
    return keys


def load_verifier(keys: Iterable[str] | None) -> Verifier | None:
    if keys is not None:
        parsed = _parse([keys] if isinstance(keys, str) else keys)
        return Verifier(lambda: parsed)
    if file := env("ASSENT_SERVICE_KEY_FILE"):
        return Verifier(Watched("ASSENT_SERVICE_KEY_FILE", file, lambda path: _parse(lines(path))).get)
    return None


class Verifier:
    def __init__(self, keys: Callable[[], list[bytes]]):
        self._keys = keys

    def _matches(self, headers: Mapping[str, str], name: str, prefix: str, content: bytes) -> bool:
        head = f"{prefix}{headers.get('webhook-id', '')}.{headers.get('webhook-timestamp', '')}."
        signed, offered = head.encode() + content, headers.get(name, "").encode().split()
        expected = [b"v1," + base64.b64encode(hmac.digest(key, signed, "sha256")) for key in self._keys()]
        return any(hmac.compare_digest(a, b) for a in expected for b in offered)

    def check_body(self, request: Request, *, recent: bool) -> None:
        """Check the signature before the body is parsed. Only calls that begin work must be recent."""
        if "webhook-signature" not in request.headers:
            raise HTTPError(401, "the call is not signed: start every node with --signing-keys")
        if not self._matches(request.headers, "webhook-signature", "", request.body):
            raise HTTPError(401, "the signature matches none of this service's keys, or a middleware changed the body")
        at = request.headers.get("webhook-timestamp", "")
        if not at.isdecimal() or (recent and abs(time.time() - int(at)) > _MAX_SKEW):
            raise HTTPError(401, "the signature's time is more than an hour off: synchronize the clocks")

    def check_subject(self, request: Request, subject: str) -> None:
        """Check that the signature is for this work. The URL is not signed, and a payload can imitate a call."""
        if request.headers.get("webhook-id") != subject:
            raise HTTPError(401, "the signature belongs to a different call")

    def check_action(self, request: Request, name: str) -> None:
        self.check_subject(request, f"{request.headers.get('idempotency-key')}/{name.replace('.', '%2E')}")
        values = "".join(request.headers.get(header, "") + "\n" for header in ACTION_HEADERS)
        if not self._matches(request.headers, "assent-signature", "headers:", values.encode()):
            raise HTTPError(401, "the Assent-Signature does not match the call's headers")
