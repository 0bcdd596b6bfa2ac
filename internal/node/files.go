package node

import (
	"cmp"
	"log/slog"
	"net"
	"time"

	"github.com/assent-tx/assent/internal/listen"
	"github.com/assent-tx/assent/internal/node/server"
)

// fileBudget divides up the process's file descriptor limit, so that clients that merely hold connections
// cannot starve the log, calls to services, or other nodes.
type fileBudget struct {
	limit   int
	tables  int // table files of the log's database
	history int // indexes of the history that stay open
	peers   int // connections from other nodes
	clients int // connections to the API, over both protocols
}

const (
	// ownFiles covers the log's files other than tables, listeners, standard streams and agents.
	ownFiles    = 64
	minTables   = 64
	maxTables   = 256
	historyFrom = 256 // up to this limit, the history opens its indexes for each search
	maxHistory  = 128
	maxPeers    = 4096
	minClients  = 16
)

// budgetFiles divides up limit, reserving a quarter for outgoing calls to services and other nodes.
func budgetFiles(limit int, standalone bool) fileBudget {
	f := fileBudget{limit: limit, tables: min(max(limit/8, minTables), maxTables), history: min(max(limit-historyFrom, 0)/64, maxHistory)}
	if !standalone {
		f.peers = min(limit/4, maxPeers)
	}
	f.clients = max(limit-limit/4-ownFiles-f.tables-f.history-f.peers, minClients)
	return f
}

// FilesHint is the advice given when the file limit allows too few connections.
const FilesHint = "raise the open file limit: ulimit -n, or LimitNOFILE= in the systemd unit"

// limited caps client connections at their share, and logs at info level if that share is small. A
// warning follows only when a client first has to wait for a connection (see package listen).
func (f *fileBudget) limited(l server.Limits, log *slog.Logger) server.Limits {
	preset := server.DefaultLimits()
	if f.clients < cmp.Or(l.MaxRequestsInFlight, preset.MaxRequestsInFlight) {
		log.Info("the connection limit is lower than --max-waiting-requests", "open-files", f.limit, "connections", f.clients, "hint", FilesHint)
	}
	l.MaxConnections = min(cmp.Or(l.MaxConnections, preset.MaxConnections), f.clients)
	return l
}

// bound caps connections from other nodes at their share.
func (f *fileBudget) bound(l net.Listener, log *slog.Logger) net.Listener {
	if l == nil {
		return nil
	}
	return listen.New(listen.Config{Name: "other nodes", Max: f.peers, Unused: time.Second, Logger: log, Hint: FilesHint}).Listener(l)
}
