"""What the tests of local commits share."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

from assent_tx import Operation

LONG: Any = {"timeout": 600, "idle_timeout": 600, "deadline": 120}  # no timeout can end a transaction for the SDK
NOTHING: tuple[list[str], list[str]] = ([], [])
BOTH = (["order"], ["paid"])

type Stored = Callable[[], tuple[list[str], list[str]]]


class Base(DeclarativeBase): ...


class Note(Base):
    __tablename__ = "note"
    text: Mapped[str] = mapped_column(primary_key=True)


def pay(note: str = "paid") -> Operation:
    return Operation("till", {"op": "add", "text": note})


def guide_example(file: str) -> dict[str, Any]:
    """Run a file of the guide, and return its globals."""
    guide = (Path(__file__).parents[3] / "docs/guides/python.md").read_text()
    names: dict[str, Any] = {}
    exec(guide.partition(f"# {file}")[2].partition("```")[0], names)
    return names


def django_execute(statement: str, *parameters: str, using: str = "default") -> list[Any]:
    """Return the first column."""
    from django.db import connections

    with connections[using].cursor() as cursor:
        cursor.execute(statement, parameters or None)
        return [row[0] for row in cursor.fetchall()] if cursor.description else []


def django_insert(note: str, using: str = "default") -> None:
    django_execute("INSERT INTO note VALUES (%s)", note, using=using)
