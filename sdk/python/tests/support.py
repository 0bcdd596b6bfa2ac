"""Databases, ports and servers for the tests and the benchmark."""

import os
import random
import socket
import subprocess
import threading
import time
from contextlib import ExitStack, contextmanager, suppress
from socketserver import ThreadingMixIn
from wsgiref.simple_server import WSGIRequestHandler, WSGIServer, make_server

import httpx2
import psycopg

from assent_tx.testing import temporary_database as temporary_database


def driver_url(url, driver):
    """Return SQLAlchemy's URL for a driver. asyncpg has its own name for sslmode."""
    url = url.replace("postgresql:", f"postgresql+{driver}:")
    return url.replace("sslmode=", "ssl=") if driver == "asyncpg" else url


def query(url, statement, *parameters):
    """Return the first column."""
    with psycopg.connect(url, autocommit=True) as db:
        cursor = db.execute(statement, parameters or None)
        return [row[0] for row in cursor] if cursor.description else None


def free_ports(count):
    """Return unused ports outside the ephemeral range, so that no other socket is assigned one before it is used."""
    ports = []
    for port in random.sample(range(10000, 11000), 1000):
        with suppress(OSError), socket.create_server(("127.0.0.1", port)):
            ports.append(port)
        if len(ports) == count:
            return ports
    raise OSError("no free port")


def eventually(condition):
    deadline = time.monotonic() + 180
    while not condition():
        assert time.monotonic() < deadline, "the condition never held"
        time.sleep(0.05)


def registered(endpoints, service):
    return httpx2.get(f"{endpoints[0]}/v1/services/{service}", trust_env=False, timeout=120).is_success


@contextmanager
def running(command, env):
    with subprocess.Popen(command, env=env) as process:
        try:
            yield
        finally:
            process.kill()


class Agent(ExitStack):
    """An agent that can be killed, and started again at the same address."""

    def __init__(self, service, dsn, endpoints):
        super().__init__()
        self._service, self._dsn, self._endpoints, (self._port,) = service, dsn, endpoints, free_ports(1)

    def __enter__(self):
        self.start()
        return self

    def start(self):
        command = [os.environ["ASSENT_BIN"], "agent", "postgres", "--service", self._service, "--allow-sql"]
        command += ["--isolation", "read committed"]
        command += ["--coordinator", self._endpoints[0], "--listen", f"127.0.0.1:{self._port}"]
        with ExitStack() as process:
            process.enter_context(running(command, {"ASSENT_AGENT_DSN": self._dsn}))
            eventually(lambda: registered(self._endpoints, self._service))
            self.push(process.pop_all())

    kill = ExitStack.close


class _Server(ThreadingMixIn, WSGIServer):
    daemon_threads = True


class _QuietHandler(WSGIRequestHandler):
    def log_message(self, *_):
        pass


@contextmanager
def wsgi_server(app=None, tls=None):
    with make_server("127.0.0.1", 0, app, _Server, _QuietHandler) as server:
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        server.url = f"{'https' if tls else 'http'}://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()
