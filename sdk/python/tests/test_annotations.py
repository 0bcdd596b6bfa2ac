"""Annotations that Python evaluates late, and whose names may exist only for type checkers."""

from typing import TYPE_CHECKING

import pytest
from pydantic import BaseModel

from assent_tx import Client
from assent_tx._handlers import Handler

if TYPE_CHECKING:
    from sqlalchemy.orm import Session

    from assent_tx import Tx


class Credit(BaseModel):
    account: int


def test_only_the_payload_annotation_must_exist():
    def credit(db: Session, payload: Credit) -> Session:
        return db

    assert Handler(credit, ("db", "payload"), False).convert({"account": 7}) == Credit(account=7)


def test_missing_payload_type_fails_at_the_declaration():
    def credit(db, payload: Session): ...

    with pytest.raises(NameError, match="Session"):
        Handler(credit, ("db", "payload"), False)


def test_transactional_function_may_name_types_for_type_checkers():
    with Client(endpoints=["http://127.0.0.1:1"]) as client:

        @client.transactional()
        def transfer(tx: Tx[Session], amount: int) -> None: ...

    assert transfer.__name__ == "transfer"
