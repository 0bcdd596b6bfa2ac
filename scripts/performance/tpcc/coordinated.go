package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

const (
	startTimeout = time.Minute
	maxAttempts  = 100 // of one transaction; an older transaction may abort it
)

type object = map[string]any

// startCoordinated starts a node with default settings, which runs the agents of two new databases.
func startCoordinated(ctx context.Context, cfg config) (s *system, stop func(), err error) {
	s = &system{name: "Assent", oneShot: cfg.oneShot}
	if s.databases, err = createDatabases(ctx, cfg, "coordinated"); err != nil {
		return nil, nil, err
	}
	dir, err := os.MkdirTemp("", "tpcc")
	if err != nil {
		return nil, nil, err
	}
	configFile := filepath.Join(dir, "assent.yaml")
	node, err := serveproc.New(cfg.binary, filepath.Join(dir, "data"), "--config", configFile)
	if err != nil {
		return nil, nil, errors.Join(err, os.RemoveAll(dir))
	}
	stop = func() {
		node.Kill()
		_ = os.RemoveAll(dir)
	}
	if err = writeConfig(configFile, s.databases); err == nil {
		err = startWithAgents(ctx, node)
	}
	var client *assent.Client
	if err == nil {
		client, err = assent.New(assent.Config{Endpoints: []string{node.URL}})
	}
	if err != nil {
		stop()
		return nil, nil, err
	}
	s.pids = []int{node.Pid()}
	s.transact = func(ctx context.Context, work func(session) error) error {
		if cfg.oneShot {
			return work(oneShotSession{client})
		}
		return client.Run(ctx, func(_ context.Context, tx *assent.Tx) error { return work(coordinatedSession{tx}) },
			assent.Completed(), assent.WithTries(maxAttempts))
	}
	return s, stop, nil
}

// writeConfig writes the node's configuration, and beside it an operations file for each agent. JSON is valid YAML.
func writeConfig(file string, dsns databases) error {
	var agents []object
	for db, service := range databaseNames {
		declared := object{}
		for _, o := range operations {
			if o.database == database(db) {
				declared[o.name] = o.declaration()
			}
		}
		operationsFile := filepath.Join(filepath.Dir(file), service+".yaml")
		if err := writeJSON(operationsFile, object{"operations": declared}); err != nil {
			return err
		}
		agents = append(agents, object{"postgres": object{"service": service, "dsn": dsns[db], "operations": operationsFile}})
	}
	return writeJSON(file, object{"agents": agents})
}

func (o *operation) declaration() object {
	params, args, locks := object{}, []string{}, []any{}
	for _, p := range o.params {
		params[p.name], args = p.kind, append(args, p.name)
	}
	for _, key := range o.lock {
		locks = append(locks, key)
	}
	for _, key := range o.share {
		locks = append(locks, object{"key": key, "mode": "shared"})
	}
	statement := object{"sql": o.sql, "args": args}
	if o.oneRow {
		statement["expect"] = object{"rows": 1}
	}
	return object{"params": params, "locks": locks, "statements": []object{statement}}
}

func writeJSON(file string, v object) error {
	text, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return os.WriteFile(file, text, 0o600)
}

// startWithAgents returns once the node knows every operation.
func startWithAgents(ctx context.Context, node *serveproc.Process) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	if err := node.Start(ctx); err != nil {
		return err
	}
	for _, o := range operations {
		for {
			service, err := node.Get(ctx, "/v1/services/"+databaseNames[o.database])
			if err == nil && bytes.Contains(service, []byte(o.name)) {
				break
			}
			select {
			case <-ctx.Done():
				return fmt.Errorf("no agent has declared %s: %w\n%s", o.name, ctx.Err(), node.Report(ctx))
			case <-time.After(20 * time.Millisecond):
			}
		}
	}
	return nil
}

// coordinatedSession sends the calls of each method as one step.
type coordinatedSession struct{ tx *assent.Tx }

func (s coordinatedSession) now(ctx context.Context, calls ...call) ([]rows, error) {
	encoded, err := s.step(ctx, calls, true)
	if err != nil {
		return nil, err
	}
	return decodeResults(calls, encoded)
}

// decodeResults returns the rows in the result of each call.
func decodeResults(calls []call, encoded []json.RawMessage) ([]rows, error) {
	results := make([]rows, len(calls))
	for i := range results {
		var result struct{ Statements [1]struct{ Rows rows } }
		if err := json.Unmarshal(encoded[i], &result); err != nil {
			return nil, fmt.Errorf("the result of %s: %w", calls[i].name, err)
		}
		results[i] = result.Statements[0].Rows
	}
	return results, nil
}

func (s coordinatedSession) atCommit(ctx context.Context, calls ...call) error {
	_, err := s.step(ctx, calls, false)
	return err
}

func (s coordinatedSession) step(ctx context.Context, calls []call, now bool) ([]json.RawMessage, error) {
	step := make([]assent.StepOperation, len(calls))
	for i, c := range calls {
		step[i] = assent.StepOperation{Operation: c.forAssent(), Now: now}
	}
	return s.tx.Do(ctx, step...)
}

func (c call) forAssent() assent.Operation {
	payload := object{"op": c.name}
	for n, p := range c.params {
		payload[p.name] = c.args[n]
	}
	return assent.Operation{Service: databaseNames[c.database], Payload: payload}
}
