"""Databases, ports and servers for the tests and the benchmark."""

import os
import random
import socket
import threading
import time
import uuid
from contextlib import contextmanager, suppress
from socketserver import ThreadingMixIn
from urllib.parse import urlsplit
from wsgiref.simple_server import WSGIRequestHandler, WSGIServer, make_server

import psycopg


@contextmanager
def temporary_database():
    dsn, name = os.environ["ASSENT_TEST_DSN"], f"python_{uuid.uuid4().hex}"
    url = urlsplit(dsn)._replace(scheme="postgresql", path=f"/{name}").geturl()
    with psycopg.connect(dsn, autocommit=True) as server:
        server.execute(f"CREATE DATABASE {name}")
        try:
            yield url
        finally:
            with psycopg.connect(url, autocommit=True) as db:
                for (gid,) in db.execute("SELECT gid FROM pg_prepared_xacts WHERE database = %s", [name]).fetchall():
                    db.execute(f"ROLLBACK PREPARED '{gid}'")
            server.execute(f"DROP DATABASE {name} WITH (FORCE)")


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
