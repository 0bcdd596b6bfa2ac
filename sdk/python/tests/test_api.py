"""Tests api.py, which compares the package with its releases."""

import pytest
from api import incompatibilities

RELEASE = {
    "pyproject.toml": """
[project.optional-dependencies]
django = []
[project.entry-points.pytest11]
assent_tx = "assent_tx._pytest"
""",
    "src/assent_tx/__init__.py": "from ._client import Client, Lock\n__all__ = ['Client', 'Lock']",
    "src/assent_tx/_pytest.py": "@pytest.fixture\ndef coordinator(): ...",
    "src/assent_tx/_client.py": """
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Literal, TypeAlias, TypedDict, Unpack, overload

Duration: TypeAlias = float | str

class Options(TypedDict, total=False):
    tries: int

@dataclass
class Lock:
    key: str
    mode: Literal["a", "b"] = "a"

class _Base:
    def __init__(self, token: str | None = None):
        self.url, self.name = "", ""

class Client(_Base):
    def run(self, work: Callable[[str], None], locks: Sequence[Lock], **options: Unpack[Options]) -> None: ...
    def get(self, deadline: Duration = 10) -> Lock: ...
""",
}

GET = "def get(self, deadline: Duration = 10) -> Lock: ..."
OPTIONAL_GET = "def get(self, deadline: Duration = 10, *, optional: bool = False) -> Lock | None: ..."


def overloads(*signatures):
    return "".join(f"@overload\n    {each}\n    " for each in signatures) + OPTIONAL_GET


def compare(directory, old, new):
    assert any(old in text for text in RELEASE.values())
    for name, text in RELEASE.items():
        for project, content in ("old", text), ("new", text.replace(old, new)):
            (directory / project / name).parent.mkdir(parents=True, exist_ok=True)
            (directory / project / name).write_text(content)
    return incompatibilities(directory / "old", directory / "new")


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("tries: int", "tries: int\n    added: str"),
        ('= "a"', '= "a"\n    added: int = 0'),
        ('"a", "b"', '"a", "b", "c"'),
        ("= 10", "= 10, *, added: bool = False"),
        ("float | str", "float | str | None"),
        ("Sequence[Lock]", "Iterable[Lock | str]"),
        ("_Base", "_Renamed"),
        (GET, overloads(GET, OPTIONAL_GET)),
    ],
)
def test_compatible_change_passes(tmp_path, old, new):
    assert compare(tmp_path, old, new) == []


@pytest.mark.parametrize(
    ("old", "new", "report"),
    [
        ("'Client', 'Lock'", "'Client'", "Lock: no longer exported"),
        (GET, overloads(GET.replace(" = 10", ""), OPTIONAL_GET), "Client.get: may now return None"),
        ("def get", "def fetch", "Client.get: public object was removed"),
        ("def get", "async def get", "Client.get: changed between def and async def"),
        ("self.url", "self.address", ".url: public object was removed"),
        ("token:", "secret:", "__init__(token): parameter was removed"),
        ("tries: int", "attempts: int", "Client.run(tries): parameter was removed"),
        ("key: str", "key: str\n    added: int", "Lock.__init__(added): parameter was added as required"),
        ("= 10", "= 20", "Client.get(deadline): parameter default was changed"),
        ("float | str", "float", "Client.get(deadline): no longer accepts str"),
        ('"a", "b"', '"a"', "Lock.__init__(mode): no longer accepts 'b'"),
        ("[[str], None]", "[[str | None], None]", "Client.run(work): no longer accepts"),
        ("key: str", "key: str | None", "Lock.key: may now be None"),
        ("-> Lock", "-> Lock | None", "Client.get: may now return None"),
        ("django = []", "", "extra django: removed"),
        ("def coordinator", "def renamed", "fixture coordinator: removed"),
    ],
)
def test_breaking_change_is_reported(tmp_path, old, new, report):
    assert report in "\n".join(compare(tmp_path, old, new))
