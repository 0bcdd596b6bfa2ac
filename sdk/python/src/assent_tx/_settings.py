"""Endpoints and credentials, from arguments or the environment."""

import ipaddress
import logging
import os
import ssl
from collections.abc import Callable, Iterable
from pathlib import Path
from urllib.parse import urlsplit

from ._errors import UsageError

log = logging.getLogger("assent_tx")


def env(name: str) -> str:
    return os.environ.get(name, "").strip()


def lines(path: Path) -> list[str]:
    """Return the lines of a file, without comments and blank lines."""
    stripped = (line.partition("#")[0].strip() for line in path.read_text("utf-8-sig").splitlines())
    return [line for line in stripped if line]


def check_url(url: str) -> str:
    parts = urlsplit(url := url.strip())
    if parts.username is not None:
        raise UsageError("a URL must not contain a user or a password")
    if parts.scheme not in ("http", "https") or not parts.hostname or parts.query or parts.fragment:
        raise UsageError(f"{url!r} is not a base URL such as http://127.0.0.1:7070")
    return url.rstrip("/")


def is_loopback(url: str) -> bool:
    host = urlsplit(url).hostname or ""
    return host == "localhost" or is_loopback_address(host)


def is_loopback_address(text: str) -> bool:
    try:
        return ipaddress.ip_address(text.strip().removeprefix("::ffff:")).is_loopback
    except ValueError:
        return False


class Watched[T]:
    """A value that is read again when its file changes. If that fails, the previous value stays."""

    def __init__(self, setting: str, path: str | os.PathLike[str], read: Callable[[Path], T]):
        self._setting, self._path, self._read = setting, Path(path).expanduser(), read
        self._version = self._stat()
        self._logged_error: str | None = None
        try:
            self._value = read(self._path)
        except OSError as error:  # without the path, which may be a secret that was given by mistake
            raise UsageError(f"cannot read the file in {setting}: {error.strerror}") from None

    def _stat(self) -> tuple[int, ...]:
        try:
            stat = self._path.stat()
        except OSError:
            return ()
        return stat.st_ino, stat.st_size, stat.st_mtime_ns

    def get(self) -> T:
        if (version := self._stat()) != self._version:
            try:
                self._value = self._read(self._path)
                self._version, self._logged_error = version, None
            except (OSError, ValueError, UsageError) as error:
                if str(error) != self._logged_error:
                    self._logged_error = str(error)
                    log.warning("cannot reload %s, so its previous value stays: %s", self._setting, error)
        return self._value


def _check_token(token: str) -> str:
    token = token.strip()
    if not (token and token.isascii() and token.isprintable()):
        raise UsageError("the token must be one line of ASCII text")
    return token


class Settings:
    """Where the coordinator is, and how to authenticate with it."""

    def __init__(self, endpoints: Iterable[str] | None, token: str | None, tls: ssl.SSLContext | None):
        if endpoints is None:
            endpoints = [url for url in env("ASSENT_ENDPOINTS").split(",") if url]
            if file := env("ASSENT_ENDPOINTS_FILE"):
                endpoints += Watched("ASSENT_ENDPOINTS_FILE", file, lines).get()
            endpoints = endpoints or env("ASSENT_URL") or "http://127.0.0.1:7070"
        urls = endpoints.split(",") if isinstance(endpoints, str) else endpoints
        self.endpoints = list(dict.fromkeys(check_url(url) for url in urls if url.strip()))
        if not self.endpoints:
            raise UsageError("the list of endpoints is empty")

        self._token: Watched[str] | str | None = None
        if not token and env("ASSENT_TOKEN") and env("ASSENT_TOKEN_FILE"):
            log.warning("both ASSENT_TOKEN and ASSENT_TOKEN_FILE are set, so the file is ignored: unset one of them")
        elif token and env("ASSENT_TOKEN_FILE"):
            log.warning("the client was given token=, so ASSENT_TOKEN_FILE is ignored: remove one of them")
        if token := token or env("ASSENT_TOKEN"):
            self._token = _check_token(token)
        elif file := env("ASSENT_TOKEN_FILE"):
            self._token = Watched("ASSENT_TOKEN_FILE", file, lambda path: _check_token(path.read_text("utf-8-sig")))
        for url in self.endpoints:
            if self._token and urlsplit(url).scheme == "http" and not is_loopback(url):
                raise UsageError(f"will not send a token to {url} without encryption: use https://, or omit the token")

        self._tls_files: list[Watched[None]] = []
        self.tls = tls or self._default_tls()

    def _default_tls(self) -> ssl.SSLContext:
        if all(urlsplit(url).scheme == "http" for url in self.endpoints):
            return ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)  # unused, and loading the system's CAs is slow
        tls = ssl.create_default_context()
        if file := env("ASSENT_ENDPOINTS_CA"):
            # A context cannot drop a CA, so a reload only adds the new ones.
            self._tls_files.append(Watched("ASSENT_ENDPOINTS_CA", file, tls.load_verify_locations))
        if file := env("ASSENT_CERT"):
            key = env("ASSENT_KEY") or None

            def load(path: Path) -> None:
                # A failed load leaves a context unusable, and a rotation may be half done.
                ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_cert_chain(path, key)
                tls.load_cert_chain(path, key)

            self._tls_files.append(Watched("ASSENT_CERT or ASSENT_KEY", file, load))
        return tls

    def credentials(self) -> dict[str, str]:
        """Reload the files that have changed, and return the headers that authenticate a request."""
        for file in self._tls_files:
            file.get()
        token = self._token.get() if isinstance(self._token, Watched) else self._token
        return {"Authorization": f"Bearer {token}"} if token else {}
