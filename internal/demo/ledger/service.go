package ledger

import (
	"context"
	"crypto/tls"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"time"

	"github.com/assent-tx/assent/discovery"
	"github.com/assent-tx/assent/participant"
)

// service is a database whose participant is served over HTTP.
type service struct {
	name string
	db   *sql.DB
	part *participant.Participant
	mux  http.ServeMux // routes other than the participant's
	srv  *http.Server
	url  string
}

func openSQLite(dir, name string) (*sql.DB, error) {
	if err := os.MkdirAll(filepath.Clean(dir), 0o700); err != nil { // SQLite's error would not name the cause
		return nil, fmt.Errorf("open %s: %w", name, err)
	}
	file := url.URL{Path: filepath.Join(dir, name+".db")} // escaped, so that ? and # are not read as a query or fragment
	dsn := "file:" + file.EscapedPath() + "?_pragma=journal_mode(WAL)&_pragma=synchronous(FULL)&_pragma=busy_timeout(5000)&_txlock=immediate"
	db, err := sql.Open("sqlite", dsn)
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", name, err)
	}
	// The participant serializes writers. The other connections serve reads while a branch is open.
	db.SetMaxOpenConns(maxSQLiteConns)
	return db, nil
}

// Serve starts serving on a loopback address. "127.0.0.1:0" selects a free port.
func (s *service) Serve(listen string) error { return s.serve(listen, s.part.Handler(), nil) }

// ServeProtected is like Serve, but accepts only calls that trust allows, and uses TLS unless secure is nil.
func (s *service) ServeProtected(listen string, trust participant.Trust, secure *tls.Config, log *slog.Logger) error {
	calls, err := trust.Handler(s.name, s.part, participant.Limits{}, log)
	if err != nil {
		return err
	}
	return s.serve(listen, calls, secure)
}

func (s *service) serve(listen string, calls http.Handler, secure *tls.Config) error {
	ln, err := net.Listen("tcp", listen)
	if err != nil {
		return fmt.Errorf("serve %s: %w", s.name, err)
	}
	mux := http.NewServeMux()
	mux.Handle("/assent/", http.StripPrefix("/assent", calls))
	mux.Handle("/", &s.mux)
	s.srv = &http.Server{Handler: mux, ReadHeaderTimeout: 5 * time.Second}
	s.url = "http://" + ln.Addr().String()
	if secure != nil {
		ln, s.url = tls.NewListener(ln, secure), "https://"+ln.Addr().String()
	}
	go func() { _ = s.srv.Serve(ln) }()
	return nil
}

// URL returns the base URL at which the service listens.
func (s *service) URL() string { return s.url }

// Close stops serving and closes the database.
func (s *service) Close() error {
	var err error
	if s.srv != nil {
		err = s.srv.Close()
	}
	s.part.Close()
	return errors.Join(err, s.db.Close())
}

// Register registers the service with a coordinator, retrying until ctx is done.
func (s *service) Register(ctx context.Context, coordinator string) error {
	return s.RegisterAt(ctx, coordinator, s.url)
}

// RegisterAs is like Register, but authenticates with credentials.
func (s *service) RegisterAs(ctx context.Context, coordinator string, credentials discovery.Credentials) error {
	nodes, err := discovery.New(discovery.Config{Endpoints: []string{coordinator}, Credentials: credentials, Static: true})
	if err != nil {
		return fmt.Errorf("register %s: %w", s.name, err)
	}
	defer nodes.Close()
	return participant.RegisterAt(ctx, nodes, s.name, s.part.Registration(s.url+"/assent"))
}

// RegisterAt is like Register, but advertises url instead of the service's own URL.
func (s *service) RegisterAt(ctx context.Context, coordinator, url string) error {
	return s.part.Register(ctx, coordinator, url+"/assent")
}
