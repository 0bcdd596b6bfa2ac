"""What a participant does with a payload that does not fit its handler. See docs/reference/participant-protocol.md."""

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from . import _json
from ._errors import Refusal
from ._web import Response

_MAX_NAMED, _MAX_LISTED, _MAX_TOKEN_LENGTH = 5, 100, 120
_MAX_DISCARDED_BYTES = 1024
_ESCAPED = re.compile(rb"[^A-Za-z0-9_.\[\]*-]")


class Misfit(Refusal):
    """A payload does not fit its handler's type. `unknown` has no paths if it cannot be decoded at all."""

    def __init__(self, reason: str, unknown: Sequence[str] = ()):
        super().__init__(reason, code="UNKNOWN_FIELD" if unknown else None)
        self.unknown = unknown


def unknown_fields(handler: str, paths: Sequence[str]) -> Misfit:
    names = ", ".join(repr(path[:_MAX_TOKEN_LENGTH]) for path in paths[:_MAX_NAMED])
    remedy = 'deploy a version that does, or give its type extra="ignore"'
    return Misfit(f"invalid payload: {handler} does not know {names}: {remedy}", paths)


@dataclass(frozen=True, slots=True)
class Policy:
    """What the coordinator has requested for one call."""

    declines: bool = False
    is_strict: bool = False
    """Whether an unknown field keeps the handler from running."""
    ignored: frozenset[str] = frozenset()
    """The tokens of a message's fields that no instance knows."""
    dropped_by_do: frozenset[str] = frozenset()
    """The tokens of an undo's fields that its do has dropped."""

    def check(self, handler: str, unknown: Sequence[str]) -> None:
        """Raise Misfit unless the handler may run without these fields."""
        if self.dropped_by_do:
            unknown = [path for path in unknown if _token(path) not in self.dropped_by_do]
        if unknown and self.is_strict and any(_token(path) not in self.ignored for path in unknown):
            raise unknown_fields(handler, unknown)

    def report(self, *, has_fields: bool, unknown: Sequence[str], discarded: Collection[str] | None) -> dict[str, str]:
        """Return the headers of the successful response to a do."""
        headers = {"assent-fields": "checked"} if self.is_strict and has_fields else {}
        if unknown:
            headers["assent-dropped-fields"] = ",".join(_tokens(unknown)[:_MAX_NAMED])
        elif discarded and headers:
            listed = ",".join(_tokens(discarded))
            if len(listed) > _MAX_DISCARDED_BYTES or "" in discarded:  # an empty name has no token
                return {}  # with an incomplete list, the undo could wait for a field that its do has dropped
            headers["assent-dropped-fields"] = listed
        return headers


_POLICIES = {"decline": Policy(declines=True, is_strict=True), "refuse": Policy(is_strict=True), None: Policy()}


def policy_of(headers: Mapping[str, str], *, is_undo: bool = False) -> Policy:
    policy = _POLICIES.get(headers.get("assent-on-misfit"), _POLICIES[None])
    if (is_undo or policy.declines) and (listed := headers.get("assent-ignore-fields")):
        tokens = frozenset(listed.replace(",", " ").split())
        return replace(policy, dropped_by_do=tokens) if is_undo else replace(policy, ignored=tokens)
    return policy


def declined(misfits: Sequence[Misfit]) -> Response:
    """Return the response that sends a call to another instance. A load balancer chooses again for a new connection."""
    tokens = _tokens(path for misfit in misfits for path in misfit.unknown)[:_MAX_LISTED]
    return Response(421, _json.dumps({"error": misfits[0].reason, "unknown_fields": tokens}), closes=True)


def _token(path: str) -> str:
    escaped = _ESCAPED.sub(lambda byte: b"%%%02X" % byte[0][0], path.encode(errors="surrogatepass"))
    return escaped[:_MAX_TOKEN_LENGTH].decode()


def _tokens(paths: Iterable[str]) -> list[str]:
    return sorted(set(map(_token, paths)))
