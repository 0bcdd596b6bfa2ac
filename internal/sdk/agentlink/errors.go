package agentlink

import "errors"

// ErrReadOnly means that a MySQL or MariaDB server may be a replica. An agent that gets it at startup waits.
var ErrReadOnly = errors.New("the server is read-only, as a replica usually is: connect to the primary")

// ErrIncomplete means that a dump may still be loading. An agent that gets it at startup waits.
var ErrIncomplete = errors.New("TABLES_INCOMPLETE: Assent's tables are incomplete")

// NotRetrying ends the error of a registrar that has given up. A node omits it, because it restarts its agents.
const NotRetrying = "; not retrying because the error is permanent"
