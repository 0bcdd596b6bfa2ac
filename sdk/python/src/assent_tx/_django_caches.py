"""Asks django-cacheops and django-cachalot whether they are waiting for a commit.

Both patch Django's `atomic`, and invalidate when the outermost block commits. Neither has a public way to tell whether
it has queued anything.
"""

from importlib import import_module

from django.apps import apps


def cache_awaiting_commit(alias: str) -> str | None:
    """Return the name of a cache that has queued an invalidation in the open transaction of a database."""
    if apps.is_installed("cacheops"):
        blocks = import_module("cacheops.transaction").transaction_states[alias]
        if any(block["cbs"] for block in blocks):
            return "cacheops"
    if apps.is_installed("cachalot"):
        blocks = import_module("cachalot.cache").cachalot_caches.atomic_caches[alias]
        if any(cache.to_be_invalidated for block in blocks for cache in block.values()):
            return "cachalot"
    return None
