// Package driver is an edge.
package driver

import (
	. "strings" // want "dot import"
	"time"

	"github.com/hashicorp/raft" // want "internal/node/driver may not import github.com/hashicorp/raft"

	"github.com/assent-tx/assent"                      // want "internal/node/driver may not import \."
	"github.com/assent-tx/assent/internal/node/server" // want "internal/node/driver may not import internal/node/server"
)

type Node struct {
	_ raft.Raft
	_ server.Server
	_ assent.Client
}

var _, _ = time.Now(), ToUpper("")
