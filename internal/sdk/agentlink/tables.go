package agentlink

import "errors"

// ErrCreateTables marks an error from creating Assent's tables at startup.
var ErrCreateTables = errors.New("create tables")
