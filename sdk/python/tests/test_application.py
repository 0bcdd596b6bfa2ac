"""Runs programs/library.py under load, with tables that Alembic manages."""

import os
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path

import httpx2
from support import Agent, eventually, free_ports, query, registered, running, temporary_database


def test_an_application_survives_a_migration_and_an_agent_restart(endpoints, tmp_path):
    def alembic(*arguments):
        subprocess.run([sys.executable, "-m", "alembic", *arguments], cwd=tmp_path, env=env, check=True, timeout=180)

    def borrow(n):
        def committed():
            response = http.post("/loans", json={"reader": n % 10, "book": n // 8})
            assert response.status_code in (200, 409)  # it may abort while the agent is down
            return response.is_success

        eventually(committed)

    def visit(n):
        count = 0
        while count < 15 and not done.wait(0.2):
            http.post(f"/visits/{n % 10}").raise_for_status()
            count += 1
        return count

    with temporary_database() as url, Agent("readers", url, endpoints) as agent:
        (port,), done = free_ports(1), threading.Event()
        env = os.environ | {"DATABASE_URL": url, "ASSENT_URL": endpoints[0], "APP_URL": f"http://127.0.0.1:{port}"}
        env["PYTHONPATH"] = str(Path(__file__).parent / "programs")

        # The agent has already created Assent's tables.
        alembic("init", "migrations")
        script = tmp_path / "migrations/env.py"
        setup = f"import library; config.set_main_option('sqlalchemy.url', {url.replace('%', '%%')!r})\n"
        setup += "target_metadata = library.Base.metadata"
        script.write_text(script.read_text().replace("target_metadata = None", setup))
        alembic("revision", "--autogenerate")
        alembic("upgrade", "head")
        assert query(url, "SELECT count(*) FROM assent_outcome") == [0]
        for table in "reader", "book":
            query(url, f"INSERT INTO {table} (id, loans, visits) SELECT generate_series(0, 9), 0, 0")

        server = [sys.executable, "-m", "uvicorn", "library:app", "--port", str(port), "--log-level", "warning"]
        http = httpx2.Client(base_url=env["APP_URL"], timeout=180, trust_env=False, headers={"Connection": "close"})
        with running(server, env), http, ThreadPoolExecutor(40) as borrowers, ThreadPoolExecutor(16) as visitors:
            eventually(lambda: registered(endpoints, "books"))
            visits = visitors.map(visit, range(16))
            try:
                for count, loan in enumerate(as_completed([borrowers.submit(borrow, n * 9 % 80) for n in range(80)])):
                    loan.result()
                    if count == 10:
                        agent.kill()
                        agent.start()
            finally:
                done.set()
            total = sum(visits)
            eventually(lambda: not query(url, "SELECT gid FROM pg_prepared_xacts WHERE database = current_database()"))

        for table in "reader", "book":
            assert query(url, f"SELECT loans FROM {table}") == [8] * 10
            assert query(url, f"SELECT sum(visits) FROM {table}") == [total]
