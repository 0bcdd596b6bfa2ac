"""The pytest plugin."""

from collections.abc import Iterator

import pytest

from .testing import Coordinator


@pytest.fixture(scope="session")
def assent_coordinator() -> Iterator[Coordinator]:
    """A running coordinator. Pass its `url` to clients and participants."""
    with Coordinator() as coordinator:
        yield coordinator
