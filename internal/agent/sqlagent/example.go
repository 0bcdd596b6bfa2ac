package sqlagent

import (
	"context"
	"database/sql"
	"fmt"

	"go.yaml.in/yaml/v4"

	"github.com/assent-tx/assent/internal/declare"
	"github.com/assent-tx/assent/internal/text/yamlfile"
)

// exampleTransaction is the id under which examples run. It dates from 1970, so no real transaction has it.
const exampleTransaction = "00000000-0000-7000-8000-000000000000"

// example is a payload with which --check runs an operation.
type example struct {
	invocation
	line int
}

// setExample validates the example, if there is one, like a client's payload.
func (t *template) setExample(name string, node *yaml.Node) error {
	if node.IsZero() {
		return nil
	}
	encoded, err := yamlfile.JSON(yamlfile.Resolve(node))
	if err != nil {
		return err
	}
	payload, err := declare.Fields(encoded)
	if err != nil || yamlfile.Resolve(node).Kind != yaml.MappingNode {
		return fmt.Errorf("line %d: an example must give each parameter a value, as in {account: 1, amount: 30}", node.Line)
	}
	if op, named := payload.Op(); named && op != name {
		return fmt.Errorf("line %d: the example of %s names the operation %.64q", node.Line, name, op)
	}
	in, err := operationsFile{name: t}.expand(name, payload)
	if err != nil {
		return fmt.Errorf("line %d: the example of %w", node.Line, err)
	}
	in.args.identify(Quote("example"), exampleTransaction, 0)
	t.example = &example{in, node.Line}
	return nil
}

// ExampleRunner runs examples in local transactions, which it always rolls back.
type ExampleRunner struct {
	DB *sql.DB
	// Run executes the statements of op in tx. It leaves deferred constraints unchecked, because they may need the
	// other operations of a branch.
	Run       func(ctx context.Context, tx *sql.Tx, op *Operation) error
	Configure string // the statement that bounds a transaction's lock waits
	// Reset returns a statement that restores the current role and settings of tx, a new transaction. Reset is nil if
	// no statement can change the role or the settings.
	Reset   func(ctx context.Context, tx *sql.Tx) (string, error)
	Columns ColumnsFunc
}

// examplePhase is one list of an operation's statements, with its key in the file, such as "reserve".
type examplePhase struct {
	key        string
	statements []templateStatement
}

// check runs the example's reserve with its confirm, and then with its cancel.
func (r ExampleRunner) check(ctx context.Context, e *example) error {
	if !e.reserves() {
		return r.run(ctx, e, examplePhase{"statements", e.statements})
	}
	reserve := examplePhase{"reserve", e.statements}
	if err := r.run(ctx, e, reserve, examplePhase{"confirm", e.definition.Confirm}); err != nil {
		return err
	}
	return r.run(ctx, e, reserve, examplePhase{"cancel", e.definition.Cancel})
}

func (r ExampleRunner) run(ctx context.Context, e *example, phases ...examplePhase) error {
	return r.transact(ctx, sql.LevelReadCommitted, func(ctx context.Context, tx *sql.Tx) error { return r.runPhases(ctx, tx, e, phases...) })
}

// transact calls f with a local transaction, and then rolls the transaction back.
func (r ExampleRunner) transact(ctx context.Context, isolation sql.IsolationLevel, f func(context.Context, *sql.Tx) error) error {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	tx, err := r.DB.BeginTx(ctx, &sql.TxOptions{Isolation: isolation})
	if err != nil {
		return fmt.Errorf("%w: %w", ErrUnchecked, err)
	}
	defer tx.Rollback() //nolint:errcheck // a broken connection rolls back too
	return f(ctx, tx)
}

// runPhases runs each phase under the settings that its own transaction would have.
func (r ExampleRunner) runPhases(ctx context.Context, tx *sql.Tx, e *example, phases ...examplePhase) error {
	reset := ""
	if r.Reset != nil {
		var err error
		if reset, err = r.Reset(ctx, tx); err != nil {
			return fmt.Errorf("%w: %w", ErrUnchecked, err)
		}
	}
	for i, phase := range phases {
		setup := r.Configure
		if i > 0 && reset != "" {
			setup = reset + "; " + setup
		}
		if _, err := tx.ExecContext(ctx, setup); err != nil {
			return fmt.Errorf("%w: %w", ErrUnchecked, err)
		}
		op := e.args.bind(phase.statements)
		op.key = phase.key
		if err := r.Run(ctx, tx, op); err != nil {
			return fmt.Errorf("the example fails in %s: %w", phase.key, err)
		}
	}
	return nil
}
