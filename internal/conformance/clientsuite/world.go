package clientsuite

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/agent/mysql"
	"github.com/assent-tx/assent/internal/agent/postgres"
	"github.com/assent-tx/assent/internal/agent/sqlagent"
	"github.com/assent-tx/assent/internal/conformance"
	"github.com/assent-tx/assent/internal/conformance/database"
	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/node/driver"
)

// ownService is the name of the program's database.
const ownService = "shop-db"

// world is what all cases share.
type world struct {
	timeout     time.Duration
	program     *program
	db          ownDatabase // nil without a DSN
	databaseURL string
	agent       agent.Opener
	services    services
	ports       ports
	coordinator string // base URL
	transport   *http.Transport
	cleanups    []func() error
}

// onClose adds a function for close to call, before those that were added earlier.
func (w *world) onClose(f func() error) { w.cleanups = append(w.cleanups, f) }

func (w *world) close() (err error) {
	for _, f := range slices.Backward(w.cleanups) {
		err = errors.Join(err, f())
	}
	w.ports.release()
	return err
}

// ownDatabase is the database of the program's own branches.
type ownDatabase interface {
	Effects(ctx context.Context, marker string) (int, error)
	Prepared(ctx context.Context, transaction string) ([]string, error)
	SlowQuery(name string) string
	Running(ctx context.Context, query string) (bool, error)
	Drop(ctx context.Context) error
}

func (w *world) createDatabase(ctx context.Context, dsn string) error {
	sessions := sqlagent.Sessions{Isolation: "auto", MaxConnections: 8, OpenIdle: time.Minute, StatementTimeout: w.timeout}
	switch {
	case dsn == "":
		return nil
	case strings.HasPrefix(dsn, "mysql:"):
		db, err := database.CreateMySQL(ctx, dsn)
		if err != nil {
			return err
		}
		w.db, w.databaseURL = db, db.URL
		w.agent = &mysql.Settings{Connection: agent.Connection{DSN: db.URL}, Sessions: sessions, LockTimeout: time.Second}
	default:
		db, err := database.Create(ctx, dsn)
		if err != nil {
			return err
		}
		w.db, w.databaseURL = db, db.URL
		w.agent = &postgres.Settings{Connection: agent.Connection{DSN: db.URL}, Sessions: sessions, LockTimeout: 1500 * time.Millisecond}
	}
	w.onClose(func() error { return w.db.Drop(ctx) })
	return nil
}

// start starts the coordinator, the services and, if there is a database, its agent.
func (w *world) start(ctx context.Context) error {
	dir, err := os.MkdirTemp("", "assent-conformance-")
	if err != nil {
		return err
	}
	w.onClose(func() error { return os.RemoveAll(dir) })
	base, stopServices, err := conformance.Serve(ctx, w.services.handler())
	if err != nil {
		return err
	}
	w.transport = &http.Transport{MaxIdleConnsPerHost: 64, DisableCompression: true}
	w.onClose(func() error {
		stopServices()
		w.transport.CloseIdleConnections()
		return nil
	})
	n, err := node.New(ctx, node.Config{
		Data: dir, Name: "conformance", HTTP: "127.0.0.1:0", Node: driver.Config{LowSpace: func() bool { return false }},
	})
	if err == nil {
		err = n.Open(ctx)
	}
	if err != nil {
		return fmt.Errorf("start the coordinator: %w", err)
	}
	w.onClose(n.Close)
	w.coordinator = n.URL()
	for _, name := range []string{bank, shop, hotel} {
		if err := w.await(ctx, http.MethodPut, "/v1/services/"+name, registrationOf(name, base), ""); err != nil {
			return err
		}
	}
	if w.db == nil {
		return nil
	}
	return w.startAgent(ctx)
}

func (w *world) startAgent(ctx context.Context) error {
	settings := &agent.Settings{
		Service: ownService, Listen: "127.0.0.1:0", Coordinator: w.coordinator, MaxInFlight: 64, PrepareTimeout: w.timeout,
		SweepInterval: time.Hour, OrphanAfter: time.Hour, WarnAfter: time.Hour, // a sweep would hide what a case leaves prepared
		Database: w.agent,
	}
	ctx, cancel := context.WithCancel(ctx)
	a, err := agent.Start(ctx, settings, &agent.Process{
		Registry: prometheus.NewRegistry(), Logger: slog.New(slog.DiscardHandler),
		Guard: func(h http.Handler, _ string) http.Handler { return h },
	})
	if err != nil {
		cancel()
		return fmt.Errorf("start the agent: %w", err)
	}
	stopped := make(chan error, 1)
	go func() { stopped <- a.Run(ctx) }()
	w.onClose(func() error {
		cancel()
		return <-stopped
	})
	return w.await(ctx, http.MethodGet, "/v1/services/"+ownService, "", `"vote"`)
}

// await repeats a request to the coordinator until it gets a 200 whose body contains want.
func (w *world) await(ctx context.Context, method, path, body, want string) (err error) {
	conformance.Poll(w.timeout, func() bool {
		var r *reply
		if r, err = w.send(ctx, method, path, nil, body); err == nil && (r.status != http.StatusOK || !strings.Contains(r.body, want)) {
			err = fmt.Errorf("%s %s: %d %s", method, path, r.status, r.body)
		}
		return err == nil || ctx.Err() != nil
	})
	return err
}

// send makes one request to the coordinator. A nil header stands for that of a plain JSON request.
func (w *world) send(ctx context.Context, method, path string, header http.Header, body string) (*reply, error) {
	req, err := http.NewRequestWithContext(ctx, method, w.coordinator+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header = header
	if header == nil {
		req.Header = http.Header{"Content-Type": {"application/json"}}
	}
	resp, err := w.transport.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	received, err := io.ReadAll(resp.Body)
	if err != nil {
		return nil, err
	}
	resp.Header.Del("Content-Length") // a fault may change the body
	return &reply{status: resp.StatusCode, header: resp.Header, body: string(received)}, nil
}
