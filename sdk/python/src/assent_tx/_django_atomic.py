"""An outermost `atomic` block whose end the SDK chooses.

Add-ons such as query caches patch Django's `atomic`. They must see the block end once, and with its real outcome.
"""

from contextlib import ExitStack
from typing import Any

from django.db.backends.base.base import BaseDatabaseWrapper


class _RollBack(Exception):
    """Ends a block as the application's exception would."""


class Hooks:
    """Separates the application's `on_commit` hooks from the add-ons'. Create it just after entering the block."""

    def __init__(self, connection: BaseDatabaseWrapper):
        self._connection = connection
        self._of_add_ons = len(connection.run_on_commit)  # their Atomic.__exit__ relies on these having run

    def take(self) -> list[Any]:
        """Remove the application's hooks from the connection, and return them in Django's form."""
        hooks = self._connection.run_on_commit[self._of_add_ons :]
        del self._connection.run_on_commit[self._of_add_ons :]
        return hooks


def roll_back(block: ExitStack) -> None:
    """End a block with an exception, because cacheops takes `set_rollback(True)` for a commit."""
    block.__exit__(_RollBack, _RollBack(), None)
