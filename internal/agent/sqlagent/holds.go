package sqlagent

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/assent-tx/assent/internal/agent/sqlagent/change"
)

// The operations on holds are derived like any other operation; see change/hold.go. They cannot run without the table
// of holds, whereas the table of facts is optional.

// HoldTable gives access to the table of holds.
type HoldTable struct {
	DB *sql.DB
	// State looks the table up. If create is set, State first tries to create the table. An error means that the
	// table's state is unknown.
	State func(ctx context.Context, create bool) (TableState, error)
	// Begin starts a local transaction at read committed. Its lock waits are short, and the server ends it if the agent freezes.
	Begin func(ctx context.Context) (*sql.Tx, error)
	// BeforeCommit cleans up after the triggers that such a transaction has fired. It may be nil.
	BeforeCommit func(ctx context.Context, tx *sql.Tx) error
	// IsTransient reports whether an error of that transaction says nothing about the holds, such as a lock timeout.
	IsTransient func(error) bool

	mayRecreate bool // see Sessions.AllowRecreatedTables
}

// TableState says whether the agent can use one of its tables.
type TableState int

// The states.
const (
	TableUnusable  TableState = iota // the role may not use or create it
	TableCreatable                   // it does not exist yet
	TableUsable
	tableLost // it no longer exists
)

var holdsAdvice = map[Dialect]string{
	PostgreSQL: factsAdvice[PostgreSQL],
	MySQL:      "grant the agent CREATE, SELECT, INSERT, UPDATE and DELETE on it",
}

// addVariants adds the variants .hold, .keep and .release of each operation that has the key hold. names maps each
// operation that is written in the file to its YAML key.
func (f operationsFile) addVariants(names map[string]*yaml.Node) error {
	for _, source := range f.sources() {
		for _, variant := range source.Variants() {
			if other := names[variant.Name]; other != nil {
				return fmt.Errorf("line %d: the hold of %s in line %d adds the operation %s: give this one another name",
					other.Line, source.Name, source.Line, variant.Name)
			}
			f[variant.Name] = placeholder(variant)
		}
	}
	return nil
}

func (s templateStatement) usesHolds(dialect Dialect) bool {
	return strings.Contains(s.SQL, dialect.ofChanges().HoldTable())
}

// mayHold reports whether a statement of the file uses the table of holds. That includes derived SQL that a user has
// pasted into the file.
func (f operationsFile) mayHold(dialect Dialect) bool {
	for _, t := range f {
		if slices.ContainsFunc(t.allStatements, func(s templateStatement) bool { return s.usesHolds(dialect) }) {
			return true
		}
	}
	return false
}

func hasVariants(operations []*change.Operation) bool {
	return slices.ContainsFunc(operations, (*change.Operation).IsVariant)
}

// findHolds sets what the compiler must know about holds. It creates the table of holds only if the file makes holds.
// It looks for that table only if the file makes holds, or has a claim, a free or renames.
func (d deriver) findHolds(ctx context.Context, in *change.File) (TableState, error) {
	watched, makesHolds := in.WatchedTargets(), hasVariants(in.Operations)
	if !makesHolds && len(watched) == 0 && in.Renames() == nil {
		d.mover.forget()
		return TableUnusable, nil
	}
	state, err := d.facts.Holds.find(ctx, d.dialect)
	if d.creates && makesHolds && err == nil && state != tableLost {
		state, err = d.facts.Holds.State(ctx, true)
	}
	if in.HasHolds = state == TableUsable; !in.HasHolds {
		return state, err
	}
	d.mover.plan(ctx, d, *in)
	for _, target := range watched {
		// Once a column has had a hold, it counts as held for good. Otherwise its claims would be derived again
		// whenever its last hold ended.
		_, held := d.heldTargets.Load(target)
		held = held || slices.ContainsFunc(d.mover.latest(), func(g misplacedHolds) bool { return g.move != nil && g.move.to.Target == target })
		if dialect := d.dialect.ofChanges(); !held {
			query := "SELECT EXISTS (SELECT 1 FROM " + dialect.HoldTable() + " WHERE target = " + dialect.TextLiteral(target) + ")"
			if err := d.facts.Holds.DB.QueryRowContext(ctx, query).Scan(&held); err != nil {
				return state, err
			}
		}
		if held {
			d.heldTargets.Store(target, true)
			in.HeldTargets = append(in.HeldTargets, target)
		}
	}
	return state, nil
}

// find is like State, but also detects that the table has been lost, as after pg_dump -n public. The agent must not
// hide the loss by creating an empty table, because the held amounts would never be returned. The stored statements of
// operations show whether the database has had holds.
func (t HoldTable) find(ctx context.Context, dialect Dialect) (TableState, error) {
	state, err := t.State(ctx, false)
	if state != TableCreatable || t.mayRecreate {
		return state, err
	}
	var used bool
	storesHold := "'%" + dialect.ofChanges().HoldTable() + " SET %recipe = %'" // a plain claim also names the table
	query := "SELECT EXISTS (SELECT 1 FROM assent_outcome WHERE txn LIKE 'op:%' AND operations LIKE " + storesHold + ")"
	if err := t.DB.QueryRowContext(ctx, query).Scan(&used); err != nil && t.IsTransient(err) {
		// Other errors are ignored, because a new database lacks assent_outcome too.
		return TableUnusable, err
	}
	if used {
		return tableLost, nil
	}
	return state, nil
}

func (d deriver) lacksHoldTable(source *change.Operation, state TableState) error {
	base := source.Name[:strings.LastIndexByte(source.Name, '.')]
	if state == tableLost {
		return fmt.Errorf("line %d: operation %s: this database has had holds, but lacks their table %s, as after pg_dump -n public: "+
			"restore it; or correct the columns for what was held, and start the agent once with --allow-recreated-tables",
			source.Line, base, d.dialect.ofChanges().HoldTable())
	}
	return fmt.Errorf("line %d: operation %s: its holds need the table %s, which the agent cannot create or use: %s",
		source.Line, base, d.dialect.ofChanges().HoldTable(), holdsAdvice[d.dialect])
}

const tooManyHolds = "the service has reached its --max-holds: raise that, or wait until holds end"

// isFullFor reports whether the operation must be refused because the service has too many holds.
func (c *Catalog) isFullFor(t *template) bool {
	return c.holdsFull.Load() && t.isDerived() && t.derived.source.MakesHolds()
}
