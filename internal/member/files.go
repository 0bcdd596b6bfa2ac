package member

import (
	"cmp"
	"log/slog"
	"net"
	"time"

	"github.com/assent-tx/assent/internal/listen"
	"github.com/assent-tx/assent/internal/server"
)

// files is how the files that the process may open are shared out, so that nobody who only
// holds connections takes those of the log, of calls to services or of other nodes.
type files struct {
	limit   int
	tables  int // of the log's database
	peers   int // connections from other nodes
	clients int // connections to the API, over both protocols
}

const (
	// ownFiles are those of the log beside its tables, listeners, standard streams, agents.
	ownFiles     = 64
	leastTables  = 64
	mostTables   = 256
	mostPeers    = 4096
	leastClients = 16
)

// shareFiles leaves a quarter to calls to services and other nodes.
func shareFiles(limit int, alone bool) files {
	f := files{limit: limit, tables: min(max(limit/8, leastTables), mostTables)}
	if !alone {
		f.peers = min(limit/4, mostPeers)
	}
	f.clients = max(limit-limit/4-ownFiles-f.tables-f.peers, leastClients)
	return f
}

// FilesHint says what to do where connections are too few.
const FilesHint = "raise the limit of open files: ulimit -n, or LimitNOFILE= of the unit"

// limited keeps clients within their share, and says if that is small. That is no warning yet: one
// comes with the first client that has to wait for a connection (package listen).
func (f *files) limited(l server.Limits, log *slog.Logger) server.Limits {
	preset := server.DefaultLimits()
	if f.clients < cmp.Or(l.MaxRequestsInFlight, preset.MaxRequestsInFlight) {
		log.Info("there may be fewer connections than --max-waiting-requests", "open-files", f.limit, "connections", f.clients, "hint", FilesHint)
	}
	l.MaxConnections = min(cmp.Or(l.MaxConnections, preset.MaxConnections), f.clients)
	return l
}

// bound keeps other nodes within their share.
func (f *files) bound(l net.Listener, log *slog.Logger) net.Listener {
	if l == nil {
		return nil
	}
	return listen.New(listen.Config{Name: "other nodes", Max: f.peers, Unused: time.Second, Logger: log, Hint: FilesHint}).Listener(l)
}
