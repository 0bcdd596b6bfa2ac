"""Assent's tables, and the advice for when they are missing."""

from ._database import server_error

TABLES = ("assent_action", "assent_cluster", "assent_outcome", "assent_watermark")
RECOVERY = "docs/guides/migrations.md#if-the-tables-are-gone"
TABLES_MISSING = (
    "TABLES_MISSING: Assent's tables are missing from this database or its search path; a migration tool may have "
    f"dropped them: restore them, and exclude assent_* from your migrations: see {RECOVERY}"
)


def tables_missing(error: BaseException) -> bool:
    state, message = server_error(error)
    return state in ("42P01", "AS005") and any(table in message for table in TABLES)
