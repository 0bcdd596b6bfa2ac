"""Finds the line that an application must wrap when a signal handler has no local commit around it.

`get_or_create`, `delete` and other calls of the ORM open a transaction of their own, and send signals inside it.
Django has no hook before that transaction's COMMIT, so a handler cannot turn it into a local commit.
"""

import inspect
import sysconfig
import traceback
from pathlib import PurePath
from types import FrameType

# The stack does not show which code has opened a transaction, so the advice covers both cases.
IF_ENCLOSED = "if transaction.atomic() already encloses it, replace the outermost one instead"


def what_to_wrap() -> str | None:
    """Return advice for an error message, if the caller runs inside a call of the ORM."""
    stack = list(traceback.walk_stack(inspect.currentframe()))  # the innermost frame comes first
    in_orm = [depth for depth, (frame, _) in enumerate(stack) if _is_orm(frame)]
    if not in_orm:
        return None
    call = f"{stack[in_orm[-1]][0].f_code.co_name}()"
    what = "that call"
    for frame, line in stack[in_orm[-1] + 1 :]:
        if _module(frame).startswith("django.core."):
            break  # a library's view or command has made the call, and only the server lies further out
        if not _is_library(frame):
            what = f"the statement at {frame.f_code.co_filename}:{line}"
            break
    return f"this code runs inside Django's {call}, so wrap {what} in assent_tx.django.atomic; {IF_ENCLOSED}"


def _module(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__"))


def _is_orm(frame: FrameType) -> bool:
    module = _module(frame)
    return module.startswith("django.db.models.") and module != "django.db.models.manager"  # which only forwards


def _is_library(frame: FrameType) -> bool:
    path = PurePath(frame.f_code.co_filename)
    return path.is_relative_to(sysconfig.get_path("stdlib")) or bool({"site-packages", "dist-packages"} & {*path.parts})
