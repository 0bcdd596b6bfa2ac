"""`current_call()` ends with its handler, even for code that has kept a copy of the handler's context."""

from contextvars import copy_context
from typing import Any

import httpx2
import pytest
from sqlalchemy import Engine
from support import wsgi_server

from assent_tx import ExternalCall, Participant, Refusal, UsageError, current_call, new_id
from assent_tx.sqlalchemy import SQLAlchemy


@pytest.mark.parametrize("status", [200, 422])
def test_a_call_that_has_ended_is_not_current(status: int, engine: Engine) -> None:
    transaction, contexts, seen = new_id(), [], []
    with wsgi_server() as server:
        pay = Participant("pay", SQLAlchemy(engine), url=server.url)

        @pay.external_action
        def charge(payload: Any, call: ExternalCall) -> None:
            contexts.append(copy_context())  # as a task does, and a thread in free-threaded Python
            seen.append(contexts[0].run(current_call).transaction)
            if status == 422:
                raise Refusal("declined")

        server.set_app(pay.wsgi())
        headers = {"Idempotency-Key": f"{transaction}/1/do"}
        response = httpx2.post(
            f"{server.url}/actions/charge/do", json={}, headers=headers, trust_env=False, timeout=120
        )
        pay.stop()
    assert (response.status_code, seen) == (status, [transaction])
    with pytest.raises(UsageError, match="no call is in scope"):
        contexts[0].run(current_call)
