"""Recognizes the statements that change a PostgreSQL session beyond their transaction.

The server cannot list custom settings such as `app.tenant`, so only a statement's text reveals a change to one.
"""

import re
from typing import Any

_LITERAL_OR_COMMENT = re.compile(r"""('[^']*'|"[^"]*")|--[^\n]*|/\*.*?\*/""", re.DOTALL)
_CHANGES_SESSION = re.compile(
    r"(?:^|;|\*/) \s* SET \s+ (?!\s|(?:LOCAL|TRANSACTION|CONSTRAINTS)\b) | \bset_config \s* \( (?![^()]*\btrue\s*\))",
    re.IGNORECASE | re.VERBOSE,
)


def changes_session(statement: Any, driver: object) -> bool:
    """Return whether a statement, in any form that psycopg accepts, has a SET or `set_config` that is not local."""
    if hasattr(statement, "as_string"):
        statement = statement.as_string(driver)
    text = statement.decode(errors="replace") if isinstance(statement, bytes) else str(statement)
    return bool(_CHANGES_SESSION.search(_LITERAL_OR_COMMENT.sub(lambda match: match[1] or " ", text)))
