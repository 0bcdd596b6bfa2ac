package assent

import (
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/assent-tx/assent/internal/sdk/poollimit"
)

// WithBranch names an own branch and its keys in advance. The request that begins the transaction then locks the keys of
// all named branches, and Tx.Own needs no request. Without keys, the branch locks the whole service. Give the option once
// for each branch, in the order in which they run.
//
// The function must call Own for every named branch, or Run fails with ErrBranchNotRun. Own needs no keys then. If it gets
// one that the named keys do not cover, it fails with ErrKeyNotNamed.
//
// Named keys are held from the begin. If many transactions need a key of a late branch, do not name that branch.
func WithBranch(d OwnDatabase, locks ...Lock) Option {
	b := namedBranch{d, slices.Clone(locks)}
	return func(o *options) {
		if o.branches == nil {
			o.branches = new([]namedBranch)
		}
		*o.branches = append(*o.branches, b)
	}
}

// Errors of a transaction that uses WithBranch. It is rolled back after either.
var (
	// ErrBranchNotRun means that Run's function has returned without calling Own for a named branch.
	ErrBranchNotRun = errors.New("BRANCH_NOT_RUN: a branch that WithBranch names must run: call Own for it, or do not name it")
	// ErrKeyNotNamed means that Own got a key that WithBranch has not locked for the branch.
	ErrKeyNotNamed = errors.New("KEY_NOT_NAMED: Own cannot add keys to a named branch: pass all of them to WithBranch")
)

// defaultTimeout is the coordinator's default for WithTimeout.
const defaultTimeout = time.Minute

type namedBranch struct {
	database OwnDatabase
	locks    []Lock
}

// covers reports whether the named keys grant everything that l would.
func (b *namedBranch) covers(l Lock) bool {
	return len(b.locks) == 0 || slices.ContainsFunc(b.locks, func(named Lock) bool {
		mode := cmp.Or(named.Mode, ModeExclusive)
		return (named.Key == WholeService || named.Key == l.Key || strings.HasPrefix(l.Key, named.Key+"/")) &&
			(mode == ModeExclusive || mode == l.Mode || l.Mode == ModeShared)
	})
}

// namedBranches has the named branches of one attempt. Its methods accept nil, which means that there are none.
//
// The first branch takes its connection before the begin, as an Own that is the first step does before its keys; see package
// poollimit. A slot alone would not do, because local commits need none, and hold their connections while they wait for keys.
type namedBranches struct {
	list    []namedBranch
	started []atomic.Bool

	conn        *sql.Conn
	connTaken   atomic.Bool // a branch uses conn, or it has been released
	releaseConn func()

	tickets  []json.RawMessage
	received time.Time
}

// reserveBranches waits for the first named branch's connection, for as long as the transaction could take.
func reserveBranches(ctx context.Context, o *options) (*namedBranches, error) {
	if o.branches == nil {
		return nil, nil
	}
	list := *o.branches
	if slices.ContainsFunc(list, func(b namedBranch) bool { return b.database.Service == "" || b.database.DB == nil }) {
		return nil, errIncompleteDatabase
	}
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(max(o.timeout, 0), defaultTimeout))
	defer cancel()
	conn, release, err := poollimit.ConnectOwn(ctx, list[0].database.DB, false)
	if err != nil {
		return nil, fmt.Errorf("assent: own branch of %s: wait for a connection: %w", list[0].database.Service, err)
	}
	return &namedBranches{list: list, started: make([]atomic.Bool, len(list)), conn: conn, releaseConn: release}, nil
}

// release gives the connection back, unless a branch has taken it.
func (n *namedBranches) release() {
	if n != nil && !n.connTaken.Swap(true) {
		n.releaseConn()
	}
}

// takeConn reports whether the caller is the first branch that uses conn's pool. That branch must call releaseConn.
func (n *namedBranches) takeConn(db *sql.DB) bool {
	return n != nil && db == n.list[0].database.DB && !n.connTaken.Swap(true)
}

func (n *namedBranches) operations() []ownOperation {
	ops := make([]ownOperation, len(n.list))
	for i, b := range n.list {
		ops[i] = newOwnOperation(b.database, b.locks)
	}
	return ops
}

// start returns the index of the service's named branch, or -1 if there is none, or if it has already started.
func (n *namedBranches) start(service string) int {
	if n == nil {
		return -1
	}
	i := slices.IndexFunc(n.list, func(b namedBranch) bool { return b.database.Service == service })
	if i < 0 || n.started[i].Swap(true) {
		return -1
	}
	return i
}

// checkAllStarted returns ErrBranchNotRun for a branch that its agent would otherwise report with a no vote.
func (n *namedBranches) checkAllStarted() error {
	if n == nil {
		return nil
	}
	for i := range n.list {
		if !n.started[i].Load() {
			return fmt.Errorf("own branch of %s: %w", n.list[i].database.Service, ErrBranchNotRun)
		}
	}
	return nil
}

// ticket returns the ticket of branch i, with the time that the transaction has left by now.
func (n *namedBranches) ticket(i int) json.RawMessage {
	stored := n.tickets[i]
	at := ticketTimeout.FindSubmatchIndex(stored)
	if at == nil { // the database rejects such a ticket
		return stored
	}
	start, end := at[2], at[3]
	timeoutMs, _ := strconv.ParseInt(string(stored[start:end]), 10, 64) // the pattern admits only numbers that fit
	leftMs := max(timeoutMs-time.Since(n.received).Milliseconds(), 1)
	return append(strconv.AppendInt(slices.Clone(stored[:start]), leftMs, 10), stored[end:]...)
}

// ticketTimeout cannot match inside one of the ticket's strings, where quotes are escaped.
var ticketTimeout = regexp.MustCompile(`"timeout_ms"\s*:\s*(\d{1,18})`)

// acceptTickets handles the response to a begin with named branches. The transaction may have aborted while it waited for
// their keys, which tx.err then reports.
func (tx *Tx) acceptTickets(ctx context.Context, t *Transaction, tickets []json.RawMessage) error {
	tx.step.Store(1) // the begin has carried step 1
	switch {
	case t.Aborted():
		tx.end(tx.abortIn(t))
	case t.State != "active" || len(tickets) != len(tx.named.list):
		_ = tx.rollback(ctx, errUnexpectedResponse)
		return errUnexpectedResponse
	}
	tx.named.tickets, tx.named.received = tickets, time.Now()
	return nil
}

// startNamed does for named branch i what the step of an unnamed branch does, apart from its request. locks are those
// that Own got.
func (tx *Tx) startNamed(ctx context.Context, i int, locks []Lock) error {
	if err := cmp.Or(tx.err(), tx.unanswered()); err != nil {
		return err
	}
	b := &tx.named.list[i]
	if at := slices.IndexFunc(locks, func(l Lock) bool { return !b.covers(l) }); at >= 0 {
		err := fmt.Errorf("assent: own branch of %s: key %q: %w", b.database.Service, locks[at].Key, ErrKeyNotNamed)
		tx.end(err)
		return err
	}
	return tx.markNamedBranch(ctx) // an enclosing branch cannot roll this one back either
}
