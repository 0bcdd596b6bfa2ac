"""Makes the transactions of Django's ATOMIC_REQUESTS local commits.

The middleware opens a block just before the view, so Django's own transaction becomes a savepoint in it. Django and its
extensions thus still decide what is rolled back, and the operations follow.
"""

from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.db import DEFAULT_DB_ALIAS, connections
from django.http import HttpRequest, HttpResponseBase

from ._client import Client
from ._django_commit import atomic
from ._errors import AssentError


class AtomicRequests:
    """A middleware with which each view can add operations to `current_submission()`.

    Set `client` and `service` in a subclass, list that last in `MIDDLEWARE`, and keep `ATOMIC_REQUESTS` on. A request
    that adds nothing does not contact the coordinator. Views with `non_atomic_requests` are left alone.
    """

    client: Client[Any]
    service: str
    using: str = DEFAULT_DB_ALIAS

    def __init__(self, get_response: Callable[[HttpRequest], HttpResponseBase]):
        name = type(self).__name__
        if not hasattr(self, "client") or not hasattr(self, "service"):
            raise ImproperlyConfigured(f"{name} needs a client and a service: set them in a subclass")
        if not connections[self.using].settings_dict["ATOMIC_REQUESTS"]:
            raise ImproperlyConfigured(f"{name} needs ATOMIC_REQUESTS = True for the database {self.using!r}")
        self._get_response = get_response
        self._blocks: dict[HttpRequest, ExitStack] = {}

    def __call__(self, request: HttpRequest) -> HttpResponseBase:
        try:
            with ExitStack() as self._blocks[request]:
                return self._get_response(request)
        except AssentError as error:
            return self.handle_error(request, error)
        finally:
            del self._blocks[request]

    def process_view(self, request: HttpRequest, view: Callable[..., Any], *_: Any) -> None:
        if self.using not in getattr(view, "_non_atomic_requests", ()):
            self._blocks[request].enter_context(atomic(self.client, self.service, using=self.using))

    def handle_error(self, request: HttpRequest, error: AssentError) -> HttpResponseBase:
        """Return the response that replaces the view's when the commit raises an error. By default, raise it."""
        raise error
