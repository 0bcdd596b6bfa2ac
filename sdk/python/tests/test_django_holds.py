"""The fixture assent_holds."""

import os
import subprocess
import sys
import uuid
from pathlib import Path
from urllib.parse import urlsplit

import pytest

TESTS = Path(__file__).parent
SERVERS = {"postgresql": "ASSENT_TEST_DSN", "mysql": "ASSENT_TEST_MARIADB_DSN"}


@pytest.mark.parametrize("vendor", SERVERS)
def test_suite_of_an_application(vendor: str, tmp_path: Path) -> None:
    url, name = urlsplit(os.environ[SERVERS[vendor]]), f"python_{uuid.uuid4().hex}"
    database = {"ENGINE": f"django.db.backends.{vendor}", "HOST": url.hostname, "PORT": url.port}
    database |= {"NAME": url.path[1:], "USER": url.username, "PASSWORD": url.password or "", "TEST": {"NAME": name}}
    # No test uses this alias, so it is not a test database. The fixture would fail if it connected.
    unused = database | {"NAME": f"missing_{name}", "TEST": {}}
    databases = {"default": database, "second": database | {"TEST": {"NAME": f"{name}_2"}}, "unused": unused}
    (tmp_path / "settings.py").write_text(
        f"import pymysql\npymysql.install_as_MySQLdb()\nINSTALLED_APPS = ['stockroom']\nDATABASES = {databases}\n"
    )
    (tmp_path / "test_shop.py").write_text((TESTS / "programs/holds_suite.py").read_text())
    env = {"PYTHONPATH": f"{tmp_path}:{TESTS}", "TEST_DATABASE": url._replace(path=f"/{name}").geturl()}
    env["TEST_DATABASE_2"] = url._replace(path=f"/{name}_2").geturl()
    command = sys.executable, "-m", "pytest", "-q", "--ds=settings", "--basetemp=temporary"
    result = subprocess.run(command, cwd=tmp_path, env=os.environ | env, capture_output=True, text=True)
    assert (result.returncode, "7 passed in" in result.stdout) == (0, True), result.stdout + result.stderr
