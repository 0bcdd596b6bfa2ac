// Command client is the Go client's program for `assent conformance client`, and the model for such programs in
// other languages. docs/reference/conformance.md specifies it.
//
//	scripts/go.sh build -o client ./examples/conformance/client
//	assent conformance client --dsn postgres://postgres@127.0.0.1/postgres -- ./client
package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/assent-tx/assent"
)

func main() {
	if err := serve(context.Background(), os.Getenv("DATABASE_URL"), os.Stdin, os.Stdout, handle); err != nil {
		slog.Error("stopped", "error", err)
		os.Exit(1)
	}
}

type request struct {
	N          int
	Cancel     int // the N of a running call
	Endpoints  []string
	Token      string
	DeadlineMs millis `json:"deadline_ms"`

	Submit *struct {
		ID         string
		Operations []operation
		Read       bool
	}
	Run           []step
	Get, Rollback string

	TimeoutMs     millis `json:"timeout_ms"`
	IdleTimeoutMs millis `json:"idle_timeout_ms"`
	Tries         int
	Labels        map[string]string
	Own           *struct {
		Service string
		Locks   []assent.Lock
		Named   bool
	}
	Join           *string
	Call           string
	IdempotencyKey *string `json:"idempotency_key"`
}

type millis int64

func (m millis) duration() time.Duration { return time.Duration(m) * time.Millisecond }

type operation struct {
	Service, Action, Order string
	Payload                json.RawMessage
	Locks                  []assent.Lock
}

type step struct {
	Now, Defer, Act *operation
	AfterCommit     *operation `json:"after_commit"`
	Lock            []assent.Lock
	Own             *struct{ Op, Marker, SQL string }
	SleepMs         millis `json:"sleep_ms"`
	Throw           string
	Wait, Catch     bool
}

type response struct {
	N        int               `json:"n"`
	Outcome  string            `json:"outcome"`
	ID       string            `json:"id,omitempty"`
	Reason   string            `json:"reason,omitempty"`
	Code     string            `json:"code,omitempty"`
	Position *int              `json:"position,omitempty"`
	Service  string            `json:"service,omitempty"`
	State    string            `json:"state,omitempty"`
	Message  string            `json:"message,omitempty"`
	Tries    int               `json:"tries,omitempty"`
	Results  []json.RawMessage `json:"results,omitempty"`
	Omitted  bool              `json:"omitted,omitempty"`
}

// handler serves one request with a client that it creates from cfg.
type handler func(ctx context.Context, cfg assent.Config, db *sql.DB, r *request) *response

// serve serves the requests from in concurrently, until in ends.
func serve(ctx context.Context, databaseURL string, in io.Reader, out io.Writer, h handler) error {
	db, err := open(databaseURL)
	if err != nil {
		return err
	}
	defer db.Close()
	db.SetMaxOpenConns(10)
	db.SetMaxIdleConns(10)
	requests, responses := json.NewDecoder(in), json.NewEncoder(out)
	features := []string{
		"submit", "run", "get", "labels", "order", "big_integers", "own", "join", "join_steps", "calls", "bounded_pool",
		"idempotency_keys", "bounded_retries", "cancel", "stop_on_abort", "codes", "positions", "named_branches", "results",
	}
	if err := responses.Encode(map[string][]string{"features": features}); err != nil {
		return err
	}
	var (
		running sync.WaitGroup
		writing sync.Mutex
	)
	defer running.Wait()
	cancels := map[int]context.CancelFunc{}
	for {
		r := &request{}
		if err := requests.Decode(r); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		if r.Cancel != 0 {
			cancels[r.Cancel]()
			continue
		}
		ctx, cancel := context.WithCancel(ctx)
		cancels[r.N] = cancel
		running.Go(func() {
			defer cancel()
			result := h(ctx, assent.Config{Endpoints: r.Endpoints, Credentials: assent.Credentials{Token: r.Token}}, db, r)
			writing.Lock()
			defer writing.Unlock()
			if err := responses.Encode(result); err != nil {
				slog.Error("respond", "error", err)
			}
		})
	}
}

func handle(ctx context.Context, cfg assent.Config, db *sql.DB, r *request) *response {
	ctx, cancel := context.WithTimeout(ctx, r.DeadlineMs.duration())
	defer cancel()
	c := &call{request: r, db: db, response: response{N: r.N, Outcome: "committed"}}
	client, err := assent.New(cfg)
	if err == nil {
		defer client.Close()
		err = c.perform(ctx, client)
	}
	if err != nil {
		c.response.fail(err)
	}
	return &c.response
}

// fail reports one of the client's errors.
func (r *response) fail(err error) {
	var (
		unknown  *assent.UnknownOutcomeError
		aborted  *assent.AbortedError
		rejected *assent.Error
		replayed *assent.ReplayedError
	)
	r.Outcome, r.Message, r.Results = "thrown", err.Error(), nil
	switch {
	case errors.As(err, &unknown):
		r.Outcome, r.ID = "unknown", unknown.ID
	case errors.As(err, &aborted):
		r.Outcome, r.ID, r.Reason, r.Service, r.Code = "aborted", aborted.ID, aborted.Reason, aborted.Service, aborted.Code
		r.Position = aborted.Position
	case errors.As(err, &rejected):
		r.Outcome, r.Reason = "rejected", rejected.Reason
	case errors.As(err, &replayed):
		r.Outcome, r.ID = "replayed", replayed.Transaction.ID
	}
}

// call is a request in progress.
type call struct {
	*request
	db       *sql.DB
	response response
}

func (c *call) perform(ctx context.Context, client *assent.Client) (err error) {
	var t *assent.Transaction
	switch {
	case c.Submit != nil:
		s := assent.Submission{ID: c.Submit.ID, Timeout: c.TimeoutMs.duration(), Labels: c.Labels, IdempotencyKey: c.IdempotencyKey}
		for _, op := range c.Submit.Operations {
			s.Operations = append(s.Operations,
				assent.Operation{Service: op.Service, Payload: op.Payload, Locks: op.Locks, Action: op.Action, Order: op.Order})
		}
		if t, err = client.Submit(ctx, s); err == nil && t.Replayed && c.IdempotencyKey != nil {
			c.response.Outcome = "replayed"
		}
		if err == nil && c.Submit.Read {
			err = c.read(t)
		}
	case c.Get != "":
		c.response.Outcome = "ok"
		t, err = client.Get(ctx, c.Get)
	case c.Rollback != "":
		c.response.Outcome = "ok"
		t, err = client.Rollback(ctx, c.Rollback)
	case c.Join != nil:
		c.response.Outcome = "ok"
		header := http.Header{}
		if *c.Join != "" {
			header.Set("Assent-Transaction", *c.Join)
			header.Set("Assent-Call", c.Call)
		}
		err = client.Join(ctx, header, c.ownDatabase(), func(ctx context.Context, local *sql.Tx) error {
			return c.steps(ctx, assent.JoinedTx(ctx), local)
		}, c.Own.Locks...)
	default:
		err = client.Run(ctx, c.function, c.options()...)
	}
	if t != nil {
		c.response.ID, c.response.State = t.ID, t.State
	}
	return err
}

// read reports the result of each submitted operation, all of which have a branch of their own.
func (c *call) read(t *assent.Transaction) (err error) {
	for i, op := range c.Submit.Operations {
		results := []json.RawMessage{nil}
		if op.Action != "" {
			results[0], err = t.Result(i)
		} else {
			results, err = t.Results(i)
		}
		if _, c.response.Omitted = errors.AsType[*assent.ResultsOmittedError](err); c.response.Omitted {
			return nil
		} else if err != nil {
			return err
		}
		c.response.Results = append(c.response.Results, append(results, nil)[0]) // null if there is none
	}
	return nil
}

func (c *call) ownDatabase() assent.OwnDatabase {
	return assent.OwnDatabase{Service: c.Own.Service, DB: c.db, MySQL: isMySQL(c.db), Isolation: sql.LevelReadCommitted}
}

func (c *call) options() []assent.Option {
	options := []assent.Option{assent.WithTimeout(c.TimeoutMs.duration()), assent.WithLabels(c.Labels)}
	if c.IdleTimeoutMs > 0 {
		options = append(options, assent.WithIdleTimeout(c.IdleTimeoutMs.duration()))
	}
	if c.Tries > 0 {
		options = append(options, assent.WithTries(c.Tries))
	}
	if c.IdempotencyKey != nil {
		options = append(options, assent.WithIdempotencyKey(*c.IdempotencyKey))
	}
	if c.Own != nil && c.Own.Named {
		options = append(options, assent.WithBranch(c.ownDatabase(), c.Own.Locks...))
	}
	return options
}

// function is the function that Run calls for each try.
func (c *call) function(ctx context.Context, tx *assent.Tx) error {
	c.response.ID, c.response.Results = tx.ID(), nil
	c.response.Tries++
	if c.Own == nil {
		return c.steps(ctx, tx, nil)
	}
	return tx.Own(ctx, c.ownDatabase(), func(ctx context.Context, local *sql.Tx) error { return c.steps(ctx, tx, local) }, c.Own.Locks...)
}

func (c *call) steps(ctx context.Context, tx *assent.Tx, local *sql.Tx) error {
	for _, s := range c.Run {
		result, err := s.take(ctx, tx, c.db, local)
		if err != nil && !s.Catch {
			return err
		}
		c.response.Results = append(c.response.Results, result)
	}
	return nil
}

func (s *step) take(ctx context.Context, tx *assent.Tx, db *sql.DB, local *sql.Tx) (json.RawMessage, error) {
	switch {
	case s.Now != nil:
		return tx.Now(ctx, s.Now.Service, s.Now.Payload, s.Now.Locks...)
	case s.Act != nil:
		return tx.Act(ctx, s.Act.Service, s.Act.Action, s.Act.Payload, s.Act.Locks...)
	case s.Defer != nil:
		return nil, tx.Defer(ctx, s.Defer.Service, s.Defer.Payload, s.Defer.Locks...)
	case s.AfterCommit != nil:
		op := s.AfterCommit
		return nil, tx.AfterCommitInOrder(ctx, op.Service, op.Action, op.Order, op.Payload)
	case s.Lock != nil:
		return nil, tx.Lock(ctx, s.Lock...)
	case s.Wait:
		<-ctx.Done()
		return nil, ctx.Err()
	case s.Own != nil && s.Own.Op == "sql":
		_, err := local.ExecContext(ctx, s.Own.SQL)
		return nil, err
	case s.Own != nil:
		_, err := local.ExecContext(ctx, insertEffect(db), s.Own.Marker)
		switch s.Own.Op {
		case "swallow":
			_, _ = local.ExecContext(ctx, `SELECT no_such_column`)
		case "commit":
			_ = local.Commit()
		}
		return nil, err
	case s.Throw != "":
		return nil, errors.New(s.Throw)
	}
	time.Sleep(s.SleepMs.duration())
	return nil, nil
}
