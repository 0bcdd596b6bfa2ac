package participant

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/assent-tx/assent/participant/internal/payload"
	"github.com/assent-tx/assent/participant/internal/protocol"
)

// Operation is one kind of work that a service offers. The payload's field "op" selects it. The service
// registers Params and Locks, from which the coordinator derives the lock keys, so that clients need not
// name any.
//
// The functions follow the rules of Handler. A branch may contain several operations, which share one
// local transaction and one vote. Prefer to set them with WithPrepare, WithCommit and WithRollback, which decode the
// payload, and never drop one of its fields.
type Operation struct {
	// Params maps the name of each parameter, a top-level field of the payload, to its type; see Declaration. The
	// coordinator rejects a payload in which a parameter is missing or has another type. WithPrepare adds the
	// parameters that Locks use.
	Params map[string]string
	// Locks must cover everything that the operation reads or writes. An operation without Locks locks the
	// whole service.
	Locks []LockTemplate
	// ReadOnly declares that Prepare writes nothing. A branch with only such operations votes read_only. Any other
	// operation counts as a write for the client's savepoints, even if all its keys are shared.
	ReadOnly bool

	// Prepare does the work and returns its result, a JSON value or nil. With the dialects SQLite, PostgreSQL and
	// MySQL, Prepare only reserves. If an interactive client requests the result, this function runs ahead of the
	// prepare phase; see Executor. An error created by No or Conflict refuses the whole branch.
	Prepare func(ctx context.Context, tx *sql.Tx, r Request) (result json.RawMessage, err error)
	// Commit confirms the reservation, and Rollback cancels it. A branch's operations are committed in
	// order and rolled back in reverse order. Both are required, except that they must be nil if ReadOnly
	// is set, or with PostgreSQLPrepared and MySQLPrepared.
	Commit, Rollback func(ctx context.Context, tx *sql.Tx, r Request) error

	types payloadTypes
}

// Request is one operation of a branch. Transaction, Branch and Index together identify it, and are the
// same in every phase.
type Request struct {
	Transaction string
	Branch      uint32
	Index       int             // position within the branch, starting at 0
	Token       string          // see Branch.Token
	Payload     json.RawMessage // exactly as received, including "op"
}

// Decode unmarshals the payload into v. Prepare can return its error to refuse the operation. Unlike a typed
// handler, Decode drops unknown fields, and leaves missing ones zero.
func (r Request) Decode(v any) error {
	if err := json.Unmarshal(r.Payload, v); err != nil {
		return No("invalid payload: " + err.Error())
	}
	return nil
}

// dispatcher is the Handler, Preparer and Executor of a service that has Config.Operations.
type dispatcher struct {
	operations map[string]Operation
	checkGuard func(context.Context, *sql.Tx) error // see store.Dialect; may be nil
}

// checkBetween fails if the previous operation has ended tx. It runs between two operations, because the statements of
// the second operation would otherwise autocommit.
func (d dispatcher) checkBetween(ctx context.Context, tx *sql.Tx, isFirst bool) error {
	if isFirst || d.checkGuard == nil {
		return nil
	}
	return d.checkGuard(ctx, tx)
}

// check rejects operations that do not fit the dialect. The coordinator checks types and templates.
func (d dispatcher) check(dialect *Dialect) error {
	for _, name := range slices.Sorted(maps.Keys(d.operations)) {
		op := d.operations[name]
		switch hasFinish := op.Commit != nil || op.Rollback != nil; {
		case name == "":
			return errors.New("Config.Operations: a name is empty")
		case op.Prepare == nil:
			return fmt.Errorf("Config.Operations: %s has no Prepare", name)
		case hasFinish && op.ReadOnly:
			return fmt.Errorf("Config.Operations: %s is ReadOnly, so its Commit and Rollback would not be called: remove them", name)
		case hasFinish && dialect.native:
			return fmt.Errorf("Config.Operations: "+
				"%s has a Commit or Rollback, but with this dialect the database commits and rolls back: remove them", name)
		case dialect.native && slices.ContainsFunc(op.Locks, func(l LockTemplate) bool { return l.Mode == "commute" }):
			return fmt.Errorf("Config.Operations: %s has the lock mode commute, but this dialect keeps rows locked until the commit: "+
				"use a dialect that reserves, or an exclusive lock", name)
		case !op.ReadOnly && !dialect.native && (op.Commit == nil || op.Rollback == nil):
			return fmt.Errorf("Config.Operations: %s needs Commit and Rollback, or ReadOnly, or a dialect with prepared transactions", name)
		}
	}
	return nil
}

// declarations returns what the service registers, or nil if it has no operations.
func (d dispatcher) declarations() map[string]Declaration {
	if len(d.operations) == 0 {
		return nil
	}
	declared := make(map[string]Declaration, len(d.operations))
	for name, op := range d.operations { // in any order: the result is a map
		// Any other lock already shows that the operation is no read.
		allShared := len(op.Locks) > 0 && !slices.ContainsFunc(op.Locks, func(l LockTemplate) bool { return l.Mode != "shared" })
		declared[name] = Declaration{Params: maps.Clone(op.Params), Locks: slices.Clone(op.Locks), Writes: allShared && !op.ReadOnly}
	}
	return declared
}

// find returns the operation that a payload of the branch names.
func (d dispatcher) find(b Branch, index int) (Operation, Request, error) {
	r := Request{Transaction: b.Transaction, Branch: b.Number, Index: index, Token: b.Token, Payload: b.Operations[index]}
	_, op, problem := d.lookUp(r.Payload)
	if problem != "" {
		return op, r, No(problem)
	}
	return op, r, nil
}

// lookUp returns the operation that a payload names, or else the problem.
func (d dispatcher) lookUp(text json.RawMessage) (name string, op Operation, problem string) {
	problem = `the payload must be an object whose "op" names an operation`
	if name, named := payload.Op(text); named {
		if op, ok := d.operations[name]; ok {
			return name, op, ""
		}
		problem = fmt.Sprintf("unknown operation %q", protocol.Clip(name, 64))
	}
	return "", op, problem + "; the service has: " + strings.Join(slices.Sorted(maps.Keys(d.operations)), ", ")
}

// Prepare implements Handler and Preparer.
func (d dispatcher) Prepare(ctx context.Context, tx *sql.Tx, b Branch) (results []json.RawMessage, err error) {
	vote := ReadOnly
	for i := range b.Operations {
		op, r, err := d.find(b, i)
		if err != nil {
			return nil, AtOperation(i, err)
		}
		if !op.ReadOnly {
			vote = nil
		}
		if i >= b.Executed {
			if err := d.checkBetween(ctx, tx, i == b.Executed); err != nil {
				return nil, err
			}
			result, err := op.prepare(ctx, tx, r)
			if err != nil {
				return nil, AtOperation(i, err)
			}
			results = append(results, result)
		}
	}
	return results, vote
}

// Execute implements Executor.
func (d dispatcher) Execute(ctx context.Context, tx *sql.Tx, b Branch) (json.RawMessage, error) {
	op, r, err := d.find(b, b.Executed)
	if err != nil {
		return nil, err
	}
	return op.prepare(ctx, tx, r)
}

func (op *Operation) prepare(ctx context.Context, tx *sql.Tx, r Request) (json.RawMessage, error) {
	result, err := op.Prepare(ctx, tx, r)
	if errors.Is(err, ReadOnly) {
		// If ReadOnly became the branch's vote, the writes of the other operations would be discarded.
		return nil, No("an operation returned participant.ReadOnly: the service must set Operation.ReadOnly instead")
	}
	return result, err
}

// Commit implements Handler.
func (d dispatcher) Commit(ctx context.Context, tx *sql.Tx, b Branch) error {
	for i := range b.Operations {
		op, r, err := d.find(b, i)
		if err == nil {
			err = d.checkBetween(ctx, tx, i == 0)
		}
		if err == nil && !op.ReadOnly {
			err = op.Commit(ctx, tx, r)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Rollback implements Handler.
func (d dispatcher) Rollback(ctx context.Context, tx *sql.Tx, b Branch) error {
	for i := range slices.Backward(b.Operations) {
		op, r, err := d.find(b, i)
		if err == nil {
			err = d.checkBetween(ctx, tx, i == len(b.Operations)-1)
		}
		if err == nil && !op.ReadOnly {
			err = op.Rollback(ctx, tx, r)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
