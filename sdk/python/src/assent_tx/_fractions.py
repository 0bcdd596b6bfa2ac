"""Chooses between float and Decimal for the fractions in a model's untyped fields.

Handlers for 0.5.0 expect a float, and those for 0.4.0 a Decimal. No one type can stand in for both, because serializers
check for the exact class. So a call that fails on a float is repeated with Decimal, which is as safe as any retry.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass


@dataclass(slots=True)
class Fractions:
    """The choice for one attempt at a call, and what came of it."""

    as_decimal: bool = False
    made_floats: bool = False
    needs_decimal: bool = False

    @contextmanager
    def applied(self) -> Iterator[None]:
        previous = _current.set(self)
        try:
            yield
        finally:
            _current.reset(previous)

    @contextmanager
    def observing(self) -> Iterator[None]:
        """Enclose the user's code, and notice the errors that a float causes in place of a Decimal."""
        try:
            yield
        except (TypeError, AttributeError):
            self.needs_decimal = self.made_floats and not self.as_decimal
            raise


_current: ContextVar[Fractions] = ContextVar("assent_tx.fractions")


def current_fractions() -> Fractions:
    return _current.get(None) or Fractions()
