"""Idempotency keys."""

from collections.abc import Mapping
from contextlib import suppress

from ._errors import AssentError, Rejected
from ._model import COMMITTED, Transaction, View

_MAX_KEY_BYTES = 255


class Replayed(AssentError):
    """The work is done: another call with the same idempotency key has committed, so this one has no result.

    `transaction` is the one that committed.
    """

    def __init__(self, transaction: Transaction):
        super().__init__(transaction)
        self.transaction = transaction

    def __str__(self) -> str:
        holder = self.transaction
        return f"transaction {holder.id} has already committed with the idempotency key {holder.idempotency_key!r}"


def key_of(options: Mapping[str, object]) -> str | None:
    """Return the key among the options. Even None is invalid: a missing value must not turn the protection off."""
    if "idempotency_key" not in options:
        return None
    key = options["idempotency_key"]
    with suppress(UnicodeEncodeError):
        if isinstance(key, str) and 0 < len(key.encode()) <= _MAX_KEY_BYTES:
            return key
    raise Rejected(
        "INVALID_FIELD",
        f"an idempotency key must be a str of 1 to {_MAX_KEY_BYTES} bytes of UTF-8",
        {"field": "idempotency_key", "hint": 'name the work, as in "order/4711", or leave the option out'},
    )


def replays(view: View, key: str | None) -> bool:
    """Return whether a response is the committed holder of a key."""
    return bool(key and view.get("idempotency_key") == key and view.get("replayed") and view.get("state") in COMMITTED)
