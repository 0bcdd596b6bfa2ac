"""Checks a service's unfinished actions and messages against the handlers of this version."""

import time
from collections.abc import Iterator, Mapping
from typing import Any
from urllib.parse import urlencode

from ._errors import Refusal, Rejected
from ._handlers import Action
from ._io import BlockingIO, block
from ._misfits import Policy
from ._model import COMMITTED, View, branches, present
from ._nodes import Nodes, Scope, Unanswered
from ._settings import Settings
from ._tx import FORGOTTEN

# In the order in which a transaction passes them, so that one that moves on during the check is still found.
_STATES = ("active", "preparing", "in_doubt", "outbox")
_PAGE_SIZE = 1000
_REQUEST_WAIT = 30.0
_ENDED = ("undone", "refused", "not_contacted", "dropped", "hazard")
_BEFORE_DO = ("waiting", "acting", "doubted")


def check_pending(
    settings: Settings, service: str, actions: Mapping[str, Action[..., Any]], decimals: bool
) -> list[str]:
    nodes = Nodes(settings, BlockingIO(settings.tls))
    problems: dict[str, str] = {}
    try:
        for view in _unfinished(nodes, service):
            for branch in branches(view):
                if branch["service"] == service and (phases := _phases_left(view, branch)):
                    subject = f"transaction {view['id']}, branch {branch['id']}"
                    for payload in _payloads(subject, branch):
                        if problem := _problem(actions, branch["action"], phases, payload, decimals):
                            problems[subject] = f"{subject}: {problem}"
    finally:
        block(nodes.io.close())
    return list(problems.values())


def _get(nodes: Nodes, path: str) -> View:
    try:
        return block(nodes.request(Scope(time.monotonic() + _REQUEST_WAIT), "GET", path))
    except Unanswered as error:
        raise error.rejection from None


def _unfinished(nodes: Nodes, service: str) -> Iterator[View]:
    """Yield the service's unfinished transactions. A list lacks their payloads, so each takes a request."""
    for state in _STATES:
        token = None
        while True:
            query = present(service=service, state=state, page_size=_PAGE_SIZE, page_token=token)
            page = _get(nodes, f"/v1/transactions?{urlencode(query)}")
            for listed in page.get("transactions") or ():
                try:
                    yield _get(nodes, f"/v1/transactions/{listed['id']}")
                except Rejected as error:
                    if error.reason not in FORGOTTEN:
                        raise
            if not (token := page.get("next_page_token")):
                break


def _phases_left(view: View, branch: View) -> tuple[str, ...]:
    """Return the phases of an action that the coordinator may still call."""
    when, state = branch.get("when"), branch["state"]
    if state in _ENDED:
        return ()
    if when == "after_commit":
        return () if state == "done" else ("do",)
    if when != "before_commit" or view["state"] in COMMITTED:
        return ()
    return ("do", "undo") if state in _BEFORE_DO else ("undo",)


def _payloads(subject: str, branch: View) -> list[Any]:
    if branch.get("results_omitted") and not branch.get("payloads"):
        hint = "use an identity with the role read-data; if it has that role, the payload is too large for a response"
        raise Rejected("PERMISSION_DENIED", f"cannot check {subject}, because its payload is hidden", {"hint": hint})
    return branch.get("payloads") or []


def _problem(
    actions: Mapping[str, Action[..., Any]], name: str, phases: tuple[str, ...], payload: Any, decimals: bool
) -> str | None:
    if name not in actions:
        return f"this version lacks the action {name}"
    for phase in phases:
        subject = f"the undo of {name}" if phase == "undo" else f"the action {name}"
        if phase not in actions[name]._phases:
            return f"this version lacks {subject}"
        try:
            actions[name]._decode(phase, payload, decimals, Policy(is_strict=True))
        except Refusal as refusal:
            return f"{subject}: {refusal.reason}"
        except Exception as error:  # its text may quote the payload
            return f"{subject}: a validator of its payload raised {type(error).__name__}"
    return None
