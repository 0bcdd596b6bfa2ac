//go:build integration

package sdksql_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/assent-tx/assent/participant"
)

// thin is a participant that follows README.md and has no rules of its own. It omits signatures.
type thin struct {
	db      *sql.DB
	service string
	code    string   // of its refusals
	bodies  sync.Map // the responses of the branches that it prepared

	unwatched bool // it calls enter instead of enter_watched
}

const lockTimeout = 300 * time.Millisecond

type reply struct {
	Work    bool
	Result  string
	Prepare string
	After   []string
	Status  int
	Body    string
	Cached  bool

	Watch    string
	Canceled bool
	AgainMs  int `json:"again_ms"`
}

type querier interface {
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}

func callFunction(ctx context.Context, q querier, function string, args ...any) (r reply, err error) {
	placeholders := "$1"
	if len(args) == 2 {
		placeholders = "$1, $2"
	}
	var text string
	if err := q.QueryRowContext(ctx, "SELECT assent_v1."+function+"("+placeholders+")", args...).Scan(&text); err != nil {
		return r, err
	}
	return r, json.Unmarshal([]byte(text), &r)
}

func encode(v any) string {
	text, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	return string(text)
}

func (p *thin) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	ctx := context.WithoutCancel(r.Context())
	step, err := p.parse(ctx, w, r)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	response := p.serve(ctx, step)
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(response.Status)
	_, _ = io.WriteString(w, response.Body)
}

// serve is the loop of README.md.
func (p *thin) serve(ctx context.Context, step func() (reply, error)) reply {
	var err error
	for range 5 {
		var r reply
		if r, err = step(); err != nil {
			break
		}
		for _, statement := range r.After {
			if _, err = p.db.ExecContext(ctx, statement); err != nil {
				break
			}
		}
		if err == nil && r.Status != 0 {
			return r
		}
	}
	return reply{Status: http.StatusServiceUnavailable, Body: encode(map[string]string{"error": fmt.Sprint(err)})}
}

func (p *thin) parse(ctx context.Context, w http.ResponseWriter, r *http.Request) (step func() (reply, error), err error) {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, 20<<20))
	if err != nil {
		return nil, err
	}
	phase := path.Base(r.URL.Path)
	request := map[string]any{"service": p.service, "phase": phase, "lock_timeout_ms": lockTimeout.Milliseconds()}
	alone := func(function string) func() (reply, error) {
		return func() (reply, error) { return callFunction(ctx, p.db, function, encode(request)) }
	}
	switch phase {
	case "in-doubt":
		for name := range r.URL.Query() {
			request[name] = r.URL.Query().Get(name)
		}
		return alone("in_doubt"), nil
	case "do", "undo":
		headers := map[string]string{}
		for name := range r.Header {
			headers[strings.ToLower(name)] = r.Header.Get(name)
		}
		payload := struct{ Payload json.RawMessage }{body}
		if phase == "undo" {
			err = json.Unmarshal(body, &payload)
		}
		if err != nil || !json.Valid(payload.Payload) {
			return nil, errors.New("the payload is not JSON")
		}
		payloads := []json.RawMessage{payload.Payload}
		request["headers"], request["undoable"], request["digest"] = headers, true, participant.Digest(payloads)
		return func() (reply, error) { return p.work(ctx, encode(request), "", phase, payloads) }, nil
	}
	var call map[string]json.RawMessage
	if err := json.Unmarshal(body, &call); err != nil {
		return nil, err
	}
	listed := call["operations"]
	delete(call, "operations")
	request["call"] = call
	key := string(call["transaction"]) + "/" + string(call["branch"])
	switch phase {
	case "status":
		return alone("status"), nil
	case "commit", "rollback":
		p.bodies.Delete(key)
		return alone("finish"), nil
	}
	var operations []struct{ Payload json.RawMessage }
	if err := json.Unmarshal(listed, &operations); err != nil {
		return nil, err
	}
	var payloads []json.RawMessage
	for _, op := range operations {
		if op.Payload == nil {
			return nil, errors.New("an operation has no payload")
		}
		payloads = append(payloads, op.Payload)
	}
	request["count"], request["digest"] = len(payloads), participant.Digest(payloads)
	return func() (reply, error) { return p.work(ctx, encode(request), key, phase, payloads) }, nil
}

// work handles a prepare, a do or an undo.
func (p *thin) work(ctx context.Context, request, key, phase string, payloads []json.RawMessage) (r reply, err error) {
	tx, err := p.db.BeginTx(ctx, nil)
	if err != nil {
		return r, err
	}
	defer func() { _ = tx.Rollback() }()
	enter := "enter_watched"
	if p.unwatched {
		enter = "enter"
	}
	if r, err = callFunction(ctx, tx, enter, request); err != nil {
		return r, err
	}
	if !r.Work {
		err = tx.Commit()
	} else if r, err = p.runAndSeal(ctx, tx, key, phase, payloads, r); err != nil {
		_ = tx.Rollback()
		failure := map[string]any{}
		if server, ok := errors.AsType[*pgconn.PgError](err); ok {
			failure["sqlstate"], failure["message"] = server.Code, server.Message
		} else if errors.Is(err, errRefused) {
			failure["reason"], failure["code"] = err.Error(), p.code
		}
		r, err = callFunction(ctx, p.db, "refuse", request, encode(failure))
	}
	if body, ok := p.bodies.Load(key); ok && r.Cached {
		r.Body = body.(string)
	}
	return r, err
}

// watch cancels the overdue lock waits of a transaction. Its result ends the watch, and explains the work's error.
func (p *thin) watch(ctx context.Context, watch string) (stop func(error) error) {
	var watcher sync.WaitGroup
	var canceled bool
	stopped := make(chan struct{})
	watcher.Go(func() {
		for pause := lockTimeout; watch != ""; {
			select {
			case <-stopped:
				return
			case <-time.After(pause):
			}
			pause = lockTimeout
			if check, err := callFunction(ctx, p.db, "cancel_overdue", watch); err == nil {
				canceled, pause = canceled || check.Canceled, time.Duration(check.AgainMs)*time.Millisecond
			}
		}
	})
	return func(err error) error {
		close(stopped)
		watcher.Wait()
		if server, ok := errors.AsType[*pgconn.PgError](err); ok && canceled && server.Code == "57014" {
			return &pgconn.PgError{Code: "55P03", Message: "canceling statement due to lock timeout"}
		}
		return err
	}
}

func runPayloads(ctx context.Context, tx *sql.Tx, phase string, payloads []json.RawMessage, result string) (r reply, err error) {
	var results []string
	for _, payload := range payloads {
		if phase == "undo" {
			err = undo(ctx, tx, result)
		} else {
			err = handle(ctx, tx, payload)
		}
		if err != nil {
			return r, err
		}
		results = append(results, string(payload))
	}
	return callFunction(ctx, tx, "seal", "["+strings.Join(results, ",")+"]")
}

func (p *thin) runAndSeal(ctx context.Context, tx *sql.Tx, key, phase string, payloads []json.RawMessage, entered reply) (reply, error) {
	stop := p.watch(ctx, entered.Watch)
	r, err := runPayloads(ctx, tx, phase, payloads, entered.Result)
	if err = stop(err); err != nil {
		return r, err
	}
	if r.Prepare == "" {
		return r, tx.Commit()
	}
	p.bodies.Store(key, r.Body)
	if _, err = tx.ExecContext(ctx, r.Prepare); err != nil {
		p.bodies.Delete(key)
	}
	return r, err
}

// operation is a payload. It adds one effect, and its result is the payload itself.
type operation struct {
	Marker  string
	Then    []string `json:",omitempty"` // statements to run after the effect
	Swallow bool     `json:",omitempty"` // ignore their errors
	Refuse  bool     `json:",omitempty"`
}

var errRefused = errors.New("insufficient\x00funds")

func handle(ctx context.Context, tx *sql.Tx, payload []byte) error {
	var op operation
	if err := json.Unmarshal(payload, &op); err != nil {
		return err
	}
	if _, err := tx.ExecContext(ctx, `INSERT INTO effect VALUES ($1)`, op.Marker); err != nil {
		return err
	}
	for _, statement := range op.Then {
		if _, err := tx.ExecContext(ctx, statement); err != nil && !op.Swallow {
			return err
		}
	}
	if op.Refuse {
		return errRefused
	}
	return nil
}

// undo finds the effect through the stored result, which proves that enter returns it.
func undo(ctx context.Context, tx *sql.Tx, result string) error {
	var op operation
	if err := json.Unmarshal([]byte(result), &op); err != nil {
		return err
	}
	_, err := tx.ExecContext(ctx, `DELETE FROM effect WHERE marker = $1`, op.Marker)
	return err
}
