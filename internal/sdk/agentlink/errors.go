package agentlink

import (
	"context"
	"errors"
	"fmt"
)

// ErrReadOnly means that a MySQL or MariaDB server may be a replica. An agent that gets it at startup waits.
var ErrReadOnly = errors.New("the server is read-only, as a replica usually is: connect to the primary")

// ErrIncomplete means that a dump may still be loading. An agent that gets it at startup waits.
var ErrIncomplete = errors.New("TABLES_INCOMPLETE: Assent's tables are incomplete")

// ErrRestarting is the cause with which a node stops its agents when the cluster grows. They stay registered, because no
// shard has a leader that could deregister them.
var ErrRestarting = fmt.Errorf("the node is restarting: %w", context.Canceled)

// NotRetrying ends the error of a registrar that has given up. A node omits it, because it restarts its agents.
const NotRetrying = "; not retrying because the error is permanent"
