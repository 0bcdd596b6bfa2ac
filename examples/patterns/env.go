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

	_ "modernc.org/sqlite" // registers the "sqlite" driver

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/participant"
)

// env runs the services of a pattern. In production, each would be a separate process.
type env struct {
	client *assent.Client
	url    string // the coordinator's URL
	out    io.Writer
	dir    string   // directory of the databases
	names  []string // registered services
	stops  []func()
}

func newEnv(ctx context.Context, out io.Writer) (s *env, err error) {
	s = &env{url: cmp.Or(os.Getenv("ASSENT_URL"), "http://127.0.0.1:7070"), out: out}
	if _, err := s.call(ctx, http.MethodGet, "/v1/services"); err != nil {
		return nil, fmt.Errorf("%w; start a coordinator with `assent serve`, or name one in ASSENT_URL", err)
	}
	if s.dir, err = os.MkdirTemp("", "assent-patterns-"); err != nil {
		return nil, err
	}
	s.client, err = assent.New(assent.Config{Endpoints: []string{s.url}})
	return s, err
}

// service is a participant that is built with the SDK.
type service struct {
	*participant.Participant
	db *sql.DB
}

// start creates a service with a new SQLite database, serves it and registers it.
func (s *env) start(ctx context.Context, schema string, cfg participant.Config) (*service, error) {
	db, err := sql.Open("sqlite",
		filepath.Join(s.dir, cfg.Service)+"?_pragma=journal_mode(WAL)&_pragma=synchronous(FULL)&_pragma=busy_timeout(5000)")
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
	r.Identity = "" // example only: each run has new data, and may take over the name of an interrupted run
	return &service{p, db}, s.register(ctx, cfg.Service, r)
}

// serve serves a handler on a free port, and returns its URL.
func (s *env) serve(h http.Handler) string {
	server := httptest.NewServer(h)
	s.stops = append(s.stops, server.Close)
	return server.URL
}

func (s *env) register(ctx context.Context, name string, r participant.Registration) error {
	if err := participant.Register(ctx, nil, s.url, name, r); err != nil {
		return err
	}
	s.names = append(s.names, name)
	return nil
}

// report prints whether a transaction committed or aborted. It returns any other error.
func (s *env) report(what string, err error) error {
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

// show prints the result of a query on a service's database.
func (s *env) show(ctx context.Context, what string, at *service, query string) error {
	var text string
	if err := at.db.QueryRowContext(ctx, query).Scan(&text); err != nil {
		return err
	}
	fmt.Fprintf(s.out, "%s: %s\n", what, text)
	return nil
}

// drain unregisters the services and waits until they are gone. The coordinator removes a service once
// it has no more calls to make to it.
func (s *env) drain(ctx context.Context) error {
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

func (s *env) call(ctx context.Context, method, path string) (status int, err error) {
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

func (s *env) close(ctx context.Context) error {
	err := s.drain(ctx)
	s.client.Close()
	for _, stop := range slices.Backward(s.stops) {
		stop()
	}
	return errors.Join(err, os.RemoveAll(s.dir))
}
