"""Installs the package outside the checkout, and runs the guide there."""

import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import venv
from pathlib import Path

from support import eventually, free_ports, query, temporary_database

SDK = Path(__file__).parents[1]
ROOT = SDK.parents[1]


def run(*command, **options):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, **options).stdout


def install(project, *requirements):
    """Install into a new environment, and return its directory of commands."""
    venv.create(project / "env", symlinks=True)
    commands = project / "env/bin"
    pip = sys.executable, "-m", "pip", "--python", commands / "python"
    run(*pip, "install", "--quiet", "--no-compile", "--constraint", SDK / "requirements.txt", *requirements)
    return commands


def test_git_url(tmp_path):
    repository = tmp_path / "repository"  # a copy, so that uncommitted changes are tested too
    for part in "sdk/python", "sdk/sql":
        shutil.copytree(ROOT / part, repository / part, ignore=shutil.ignore_patterns(".*", "__pycache__"))
    shutil.copy(ROOT / "LICENSE", repository)
    git = "git", "-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"
    isolated = {name: value for name, value in os.environ.items() if not name.startswith("GIT_")}
    for arguments in ["init", "--quiet"], ["add", "."], ["commit", "--message", "test"]:
        run(*git, *arguments, cwd=repository, env=isolated)
    commands = install(tmp_path, f"git+file://{repository}#subdirectory=sdk/python")

    # This also shows that the package can be imported without its extras.
    package = Path(run(commands / "python", "-c", "import assent_tx; print(assent_tx.__file__)", cwd=tmp_path)).parent
    assert package.is_relative_to(tmp_path)
    assert (package / "postgres.sql").read_bytes() == (ROOT / "sdk/sql/postgres.sql").read_bytes()
    assert (package / "writes.sql").read_bytes() == (ROOT / "sdk/sql/writes/postgres.sql").read_bytes()
    assert (package / "LICENSE").read_bytes() == (ROOT / "LICENSE").read_bytes()


def test_wheel_runs_the_guide(tmp_path):
    port, bank, mail = free_ports(3)
    guide = (ROOT / "docs/guides/python.md").read_text()
    guide = re.sub("800[12]", lambda match: str(bank if match[0] == "8001" else mail), guide)
    blocks = {kind: re.findall(rf"```{kind}\n(.*?)```", guide, re.DOTALL) for kind in ("sh", "python", "yaml", "text")}
    for code in blocks["python"] + blocks["yaml"]:
        (tmp_path / code.split()[1]).write_text(code)
    pip_install, start = blocks["sh"]

    run(SDK / "build.sh", "1.2.3-rc.1", tmp_path)
    wheel = tmp_path / "assent_tx-1.2.3rc1-py3-none-any.whl"
    commands = install(tmp_path, *shlex.split(pip_install.replace("./sdk/python", str(wheel)))[2:])
    (commands / "assent").symlink_to(Path(os.environ["ASSENT_BIN"]).absolute())

    start = start.replace("assent serve", f"assent serve --http 127.0.0.1:{port} --grpc ''")
    follow_guide(tmp_path, commands, port, start, blocks["text"])

    (participant,) = re.findall("`(uvicorn bank:.*?)`", guide)
    start, removed = re.subn(".*service: bank.*\n", "", start)
    assert removed == 1
    start += f"{participant} &\n"
    shutil.rmtree(tmp_path / "data")
    follow_guide(tmp_path, commands, port, start, blocks["text"])


def follow_guide(tmp_path, commands, port, start, output):
    with temporary_database() as url, temporary_database() as shop:
        env = {name: value for name, value in os.environ.items() if not name.startswith("ASSENT_")}
        env |= {"PATH": f"{commands}:{env['PATH']}", "DATABASE_URL": url, "ASSENT_URL": f"http://127.0.0.1:{port}"}
        env["SHOP_URL"] = shop
        urls = {"DATABASE_URL": url, "ASSENT_BIN": str(commands / "assent")}
        servers = subprocess.Popen(["sh", "-ec", start + "wait"], cwd=tmp_path, env=env, start_new_session=True)

        def registered():
            assert servers.poll() is None
            listed = subprocess.run(["assent", "service", "list"], env=env, capture_output=True, text=True).stdout
            return all(name in listed for name in ("bank", "mail", "shop-db"))

        try:
            eventually(registered)
            assert [run("python", "shop.py", cwd=tmp_path, env=env)] == output
            eventually(lambda: query(url, "SELECT email FROM receipt") == ["ada@example.com"])
            eventually(lambda: not query(url, "SELECT gid FROM pg_prepared_xacts WHERE database = current_database()"))
            assert query(shop, "SELECT id FROM orders") == [1]
            assert query(url, "SELECT balance FROM account") == [30]
            run("python", "own.py", cwd=tmp_path, env=env)
            eventually(lambda: query(shop, "SELECT price FROM orders") == [75])
            eventually(lambda: query(url, "SELECT balance FROM account") == [25])
            clicks = "from checkout import checkout; print(checkout(50, 10), checkout(50, 10), sep=', ')"
            assert run("python", "-c", clicks, cwd=tmp_path, env=env) == "placed, already placed\n"
            run("python", "-c", "import test_shop; test_shop.test_place()", cwd=tmp_path, env=env)
            assert query(shop, "SELECT price FROM orders ORDER BY 1") == [10, 20, 75]
            eventually(lambda: query(url, "SELECT balance FROM account") == [15])
            run("python", "-c", "import first; first.place(60, 5)", cwd=tmp_path, env=env)
            assert query(shop, "SELECT price FROM orders ORDER BY 1") == [5, 10, 20, 75]
            eventually(lambda: query(url, "SELECT balance FROM account") == [10])
            run("python", "check.py", cwd=tmp_path, env=env | {"PROVIDER_URL": env["ASSENT_URL"]})  # calls no provider
            # The bank's own database is bound to the guide's coordinator, as after an earlier run of the tests.
            run(sys.executable, "-m", "pytest", "-p", "no:django", "test_bank.py", cwd=tmp_path, env=os.environ | urls)
        finally:
            os.killpg(servers.pid, signal.SIGKILL)
            servers.wait()
