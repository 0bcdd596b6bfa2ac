package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// This file implements the commands for interactive transactions: begin, step and commit.

type txnBeginCmd struct {
	clientFlags
	ID          string        `help:"UUIDv7 (default: a new one)."`
	Timeout     time.Duration `placeholder:"D" help:"Time limit for reaching a decision (default: 1m)."`
	IdleTimeout time.Duration `placeholder:"D" help:"How long the client may be idle (default: 10s)."`
	RetryOf     string        `placeholder:"ID" help:"Aborted transaction that this one retries; the new transaction inherits its age."`
	Check       string        `placeholder:"SERVICE/ACTION=JSON" help:"Action that decides the outcome if the client goes silent: done commits, refused aborts. The transaction then accepts only after-commit actions."`
	idempotencyFlag
	labelFlag
}

// Help is shown by --help.
func (*txnBeginCmd) Help() string {
	return `  TX=$(assent txn begin --timeout 5m --idle-timeout 5m)
  assent txn step $TX 1 --op bank-a='{"op":"read","account":1}' --lock bank-a=accounts/1 --now
  assent txn step $TX 2 --op bank-a='{"transfer":"t2","account":1,"amount":-30}' --lock bank-a=accounts/1
  assent txn commit $TX

A message that is sent if, and only if, your own local transaction commits:

  TX=$(assent txn begin --check shop/placed='{"order":7}')
  assent txn step $TX 1 --after-commit mail/send='{"order":7}'
  assent txn commit $TX     # after the local commit; if you never get here, the check is called

Prints only the ID; --output json shows the transaction. If a transaction with the
--idempotency-key has committed, the command prints that one and exits with 5.`
}

// Run begins an interactive transaction.
func (c *txnBeginCmd) Run(ctx context.Context, std *streams) error {
	b := rest.BeginBody{ID: &c.ID}
	var err error
	if b.IdempotencyKey, err = c.idempotencyKey(nil); err != nil {
		return &exitError{exitUsage, err}
	}
	if b.Labels, err = c.labels(nil); err != nil {
		return &exitError{exitUsage, err}
	}
	if c.RetryOf != "" {
		b.RetryOf = &c.RetryOf
	}
	if c.Check != "" {
		o, err := parseAction("--check", c.Check)
		if err != nil {
			return &exitError{exitUsage, err}
		}
		b.Check = &rest.CheckBody{Service: o.Service, Action: o.Action, Payload: o.Payload}
	}
	cl := c.client()
	generatedID := c.ID == ""
	if generatedID {
		id := newIDFor(b.IdempotencyKey)
		if first, err := txnid.Parse(c.RetryOf); err == nil { // the coordinator reports an invalid ID
			id = id.WithHomeOf(first) // use the same home shard, which knows the first attempt's age
		}
		c.ID = id.String()
		cl.retimestamp = func(unixMs uint64) any {
			c.ID = id.WithTimestamp(unixMs).String()
			return b
		}
	}
	if c.Timeout != 0 {
		b.Timeout = rest.DurationOf(c.Timeout)
	}
	if c.IdleTimeout != 0 {
		b.IdleTimeout = rest.DurationOf(c.IdleTimeout)
	}
	response, err := cl.do(ctx, http.MethodPost, "/v1/transactions:begin", b)
	var t *rest.Transaction
	if err == nil {
		t, err = read[rest.Transaction](response)
	}
	if err != nil {
		return adviseRetry(unknownIfExpired(err, !generatedID), c.ID, b.IdempotencyKey, generatedID)
	}
	if err := show(&c.clientFlags, std.out, response, func(out io.Writer, t *rest.Transaction) { fmt.Fprintln(out, t.ID) }); err != nil {
		return adviseLookup(err, t.ID)
	}
	if b.IdempotencyKey != nil && (t.State == wire.TxnCommitting || t.State == wire.TxnCommitted) {
		return &exitError{exitReplayed, fmt.Errorf("nothing is left to do: transaction %s has committed with this idempotency key", t.ID)}
	}
	return nil
}

type txnStepCmd struct {
	clientFlags
	ID     string `arg:"" help:"Transaction ID."`
	Number uint32 `arg:"" help:"Step number of your choice; a step repeated with the same number and work runs only once."`
	operationFlags
	Now    bool     `help:"Execute each --op immediately and show its result, instead of at commit. An action must have an undo for this."`
	Lock   []string `sep:"none" placeholder:"SERVICE=KEY" help:"A key to lock first, exclusively; repeatable."`
	Shared []string `sep:"none" placeholder:"SERVICE=KEY" help:"Like --lock, but shared."`
	Update []string `sep:"none" placeholder:"SERVICE=KEY" help:"Like --lock, but in update mode: read now, write later."`
}

// Help is shown by --help.
func (*txnStepCmd) Help() string {
	return `Waits for the locks, then for the results. Exit codes: 0 success; 1 the transaction has
aborted; 3 unknown: run the same command again; 4 the request was rejected.`
}

// Run executes the step.
func (c *txnStepCmd) Run(ctx context.Context, std *streams) error {
	locks, err := c.locks()
	if err != nil {
		return &exitError{exitUsage, err}
	}
	operations, err := c.operations()
	if err != nil {
		return &exitError{exitUsage, err}
	}
	if c.Now {
		if len(c.Op) == 0 {
			return &exitError{exitUsage, errors.New("--now without --op: specify the operation to execute")}
		}
		for i := range c.Op {
			operations[i].When = "now"
		}
	}
	if len(operations) == 0 {
		response, err := c.client().do(ctx, http.MethodPost, transactionPath(c.ID)+"/locks", rest.LocksBody{Step: c.Number, Locks: locks})
		if err != nil {
			return err
		}
		return showStep(&c.clientFlags, std.out, response, func(t *rest.Transaction) *rest.Transaction { return t }, transactionText)
	}
	b := rest.EnlistBody{Step: c.Number, Locks: locks, Operations: operations}
	response, err := c.client().do(ctx, http.MethodPost, transactionPath(c.ID)+"/operations", b)
	if err != nil {
		return err
	}
	err = showStep(&c.clientFlags, std.out, response, func(a *rest.EnlistResponse) *rest.Transaction { return a.Transaction },
		func(out io.Writer, a *rest.EnlistResponse) {
			if !c.Now {
				transactionText(out, a.Transaction)
				return
			}
			for _, r := range a.Results {
				fmt.Fprintln(out, string(r))
			}
		})
	if err != nil || !c.Now {
		return err
	}
	if a, err := read[rest.EnlistResponse](response); err == nil && a.ResultsOmitted {
		return adviseLookup(&exitError{exitUnknown, errors.New("the step has run, but the response lacks its results: " +
			"one is not JSON or is nested too deeply, or the step was retried after the commit")}, c.ID)
	}
	return nil
}

func (c *txnStepCmd) locks() (locks []rest.ServiceLockBody, err error) {
	for _, list := range []struct {
		flag, mode string
		keys       []string
	}{{"--lock", "exclusive", c.Lock}, {"--shared", "shared", c.Shared}, {"--update", "update", c.Update}} {
		for _, text := range list.keys {
			service, key, ok := strings.Cut(text, "=")
			if !ok {
				return nil, fmt.Errorf("%s %s: expected SERVICE=KEY", list.flag, text)
			}
			locks = append(locks, rest.ServiceLockBody{Service: service, Key: key, Mode: list.mode})
		}
	}
	return locks, nil
}

type txnCommitCmd struct {
	clientFlags
	ID      string `arg:"" help:"Transaction ID."`
	WaitFor string `name:"wait" placeholder:"UNTIL" help:"When to return: decided, completed or none."`
}

// Run commits the transaction.
func (c *txnCommitCmd) Run(ctx context.Context, std *streams) error {
	response, err := c.client().do(ctx, http.MethodPost, transactionPath(c.ID)+"/commit", rest.CommitBody{Wait: c.WaitFor})
	if err != nil {
		return adviseLookup(unknownIfExpired(err, true), c.ID)
	}
	return showStep(&c.clientFlags, std.out, response, func(t *rest.Transaction) *rest.Transaction { return t }, transactionText)
}

// showStep prints a response, and returns an error if the transaction has aborted.
func showStep[T any](
	f *clientFlags, out io.Writer, response []byte, transaction func(*T) *rest.Transaction, text func(io.Writer, *T),
) error {
	v, err := read[T](response)
	if err != nil {
		return err
	}
	err = show(f, out, response, text)
	if t := transaction(v); t != nil {
		return outcomeError(t, err)
	}
	return err
}
