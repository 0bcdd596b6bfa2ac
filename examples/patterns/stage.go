package main

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"time"

	_ "modernc.org/sqlite" // the driver "sqlite"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/participant"
)

// stage runs the services of a pattern, each of which would be a process of its own in real life.
type stage struct {
	client *assent.Client
	url    string // of the coordinator
	out    io.Writer
	dir    string   // of the databases
	names  []string // of the services
	stops  []func()
}

func newStage(ctx context.Context, out io.Writer) (s *stage, err error) {
	s = &stage{url: cmp.Or(os.Getenv("ASSENT_URL"), "http://127.0.0.1:7070"), out: out}
	if _, err := s.call(ctx, http.MethodGet, "/v1/services"); err != nil {
		return nil, fmt.Errorf("%w; start a coordinator with `assent serve`, or name one in ASSENT_URL", err)
	}
	if s.dir, err = os.MkdirTemp("", "assent-patterns-"); err != nil {
		return nil, err
	}
	s.client, err = assent.New(assent.Config{Endpoints: []string{s.url}})
	return s, err
}

// service is one that is made with the SDK.
type service struct {
	*participant.Participant
	db *sql.DB
}

// start gives a service a new SQLite database, serves it, and registers it.
func (s *stage) start(ctx context.Context, schema string, cfg participant.Config) (*service, error) {
	db, err := sql.Open("sqlite", filepath.Join(s.dir, cfg.Service)+"?_pragma=journal_mode(WAL)&_pragma=synchronous(FULL)&_pragma=busy_timeout(5000)")
	if err != nil {
		return nil, err
	}
	s.stops = append(s.stops, func() { _ = db.Close() })
	if _, err := db.ExecContext(ctx, schema); err != nil {
		return nil, err
	}
	cfg.DB, cfg.Dialect = db, participant.SQLite()
	p, err := participant.New(ctx, cfg)
	if err != nil {
		return nil, err
	}
	s.stops = append(s.stops, p.Close)
	r := p.Registration(s.serve(p.Handler()))
	r.Identity = "" // only here: each run has new data, and may take the name from one that was interrupted
	return &service{p, db}, s.register(ctx, cfg.Service, r)
}

// serve returns the URL of a handler, on a free port.
func (s *stage) serve(h http.Handler) string {
	server := httptest.NewServer(h)
	s.stops = append(s.stops, server.Close)
	return server.URL
}

func (s *stage) register(ctx context.Context, name string, r participant.Registration) error {
	if err := participant.Register(ctx, nil, s.url, name, r); err != nil {
		return err
	}
	s.names = append(s.names, name)
	return nil
}

// tell prints the outcome of a transaction. An abort is an outcome; other errors are returned.
func (s *stage) tell(what string, err error) error {
	var aborted *assent.AbortedError
	switch {
	case err == nil:
		fmt.Fprintf(s.out, "%s: committed\n", what)
	case errors.As(err, &aborted):
		fmt.Fprintf(s.out, "%s: aborted by %s: %s\n", what, aborted.Service, aborted.Message)
	default:
		return err
	}
	return nil
}

// show prints the text that a query finds at a service.
func (s *stage) show(ctx context.Context, what string, at *service, query string) error {
	var text string
	if err := at.db.QueryRowContext(ctx, query).Scan(&text); err != nil {
		return err
	}
	fmt.Fprintf(s.out, "%s: %s\n", what, text)
	return nil
}

// drain takes the services out of the registry. The coordinator lets each go when it has nothing
// more to ask of it.
func (s *stage) drain(ctx context.Context) error {
	for _, name := range s.names {
		status, err := s.call(ctx, http.MethodDelete, "/v1/services/"+name)
		for err == nil && status != http.StatusNotFound {
			time.Sleep(20 * time.Millisecond)
			status, err = s.call(ctx, http.MethodGet, "/v1/services/"+name)
		}
		if err != nil {
			return fmt.Errorf("remove %s: %w", name, err)
		}
	}
	s.names = nil
	return nil
}

func (s *stage) call(ctx context.Context, method, path string) (status int, err error) {
	req, err := http.NewRequestWithContext(ctx, method, s.url+path, nil)
	if err != nil {
		return 0, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, err
	}
	return resp.StatusCode, resp.Body.Close()
}

func (s *stage) close(ctx context.Context) error {
	err := s.drain(ctx)
	s.client.Close()
	for _, stop := range slices.Backward(s.stops) {
		stop()
	}
	return errors.Join(err, os.RemoveAll(s.dir))
}
