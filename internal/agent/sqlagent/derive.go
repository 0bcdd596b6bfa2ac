package sqlagent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"go.yaml.in/yaml/v4"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/agent/sqlagent/change"
	"github.com/assent-tx/assent/internal/declare"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/participant"
)

// An operation of declared changes depends on the database's catalog, so the parser leaves a placeholder for it. Package
// change later generates the YAML of a reservation that the user could have written, and the same parser reads that YAML.

// SchemaFunc reads a table from the database's catalog. It returns nil if the table does not exist. Like a CheckFunc,
// it must bound its lock waits, and wrap ErrUnchecked in an error that says nothing about the table.
type SchemaFunc func(ctx context.Context, name change.TableName) (*change.Table, error)

// derivation records the declared changes from which a template was derived, and the compiler's result.
type derivation struct {
	source *change.Operation
	change.Derived
	lacksFacts bool // the operation wants the tables of facts and incidents, but the agent cannot use them
	// outdated is set while the template does not fit the catalog, or its replacement has yet to take effect.
	outdated atomic.Bool
}

var errOutdated = fmt.Errorf("%w: the agent is deriving the operation from the database's catalog", participant.ErrOverloaded)

// declaredChanges reads an operation of declared changes.
func (p *parser) declaredChanges(name, node *yaml.Node) (*template, error) {
	source, err := change.Parse(name, node)
	if err != nil {
		return nil, err
	}
	t := placeholder(source)
	if err := p.checkDeclaration(name, t.Declaration); err != nil {
		return nil, fmt.Errorf("line %d: %w", name.Line, err)
	}
	return t, nil
}

// placeholder returns a template that never runs. It has a lock only because a call would otherwise lock the whole service.
func placeholder(source *change.Operation) *template {
	t := &template{definition: &definition{Name: source.Name}, derived: &derivation{source: source}}
	t.Declaration = wire.Declaration{Params: map[string]string{}, Locks: []wire.DeclaredLock{{Key: "assent-disabled", Mode: wire.Shared}}}
	t.derived.outdated.Store(true)
	return t
}

func (t *template) isDerived() bool { return t != nil && t.derived != nil }

func (t *template) isOutdated() bool { return t.isDerived() && t.derived.outdated.Load() }

// sources returns the operations of declared changes, in the order of the file.
func (f operationsFile) sources() (sources []*change.Operation) {
	for _, t := range f {
		if t.isDerived() {
			sources = append(sources, t.derived.source)
		}
	}
	slices.SortFunc(sources, func(a, b *change.Operation) int {
		return cmp.Or(cmp.Compare(a.Line, b.Line), cmp.Compare(a.Name, b.Name))
	})
	return sources
}

// handWritten returns the operations that do not consist of declared changes.
func (f operationsFile) handWritten() operationsFile {
	rest := maps.Clone(f)
	maps.DeleteFunc(rest, func(_ string, t *template) bool { return t.isDerived() })
	return rest
}

// deriver derives templates from a database's catalog.
type deriver struct {
	dialect   Dialect
	readTable SchemaFunc
	check     CheckFunc
	facts     FactTables
	creates   bool // the deriver may create the tables of facts and holds; false for --check
	// heldTargets has each column of change.File.WatchedTargets on which this process has ever seen a hold.
	heldTargets *sync.Map
	mover       *holdMover
}

// derive returns a copy of file with templates that fit the catalog. An operation that has a problem keeps its
// template, and so does one that has not changed. A problem wraps ErrUnchecked if it may be temporary.
func (d deriver) derive(ctx context.Context, file operationsFile) (derived operationsFile, problems map[string]error) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	in := change.File{Dialect: d.dialect.ofChanges(), Operations: file.sources(), Prints: !d.creates}
	for _, t := range file.handWritten() {
		for _, lock := range t.Locks {
			if lock.Mode == wire.Commute {
				in.CommuteKeys = append(in.CommuteKeys, lock.Key)
			}
		}
	}
	var unread error
	in.Tables, unread = d.readTables(ctx, in.Operations)
	in.IsProvisional = unread != nil
	derived, problems = maps.Clone(file), map[string]error{}
	holds, holdsUnknown := d.findHolds(ctx, &in)
	results, hasFacts, unknown := d.compile(ctx, in)
	for name, result := range results {
		old := file[name].derived
		switch danger := d.mover.endangering(&in, old.source); {
		case errors.Is(result.Err, change.ErrUnread):
			problems[name] = fmt.Errorf("%w: %w", result.Err, unread)
		case result.Err != nil:
			problems[name] = result.Err
		case len(result.HoldTargets) > 0 && holdsUnknown != nil:
			problems[name] = fmt.Errorf("%w: %w", ErrUnchecked, holdsUnknown)
		case old.source.IsVariant() && holds != TableUsable && (holds != TableCreatable || d.creates):
			problems[name] = d.lacksHoldTable(old.source, holds)
		case danger != nil:
			problems[name] = danger
		case result.WantsFacts && unknown != nil:
			problems[name] = fmt.Errorf("%w: %w", ErrUnchecked, unknown)
		case !reflect.DeepEqual(result, old.Derived):
			if t, err := d.template(ctx, old.source, result); err != nil {
				problems[name] = err
			} else {
				derived[name], t.derived.lacksFacts = t, result.WantsFacts && !hasFacts
			}
		}
	}
	return derived, problems
}

// compile compiles the file, using the tables of facts if they are usable. It looks for those tables only if an
// operation wants them, so that other files leave no trace in the database. After an error, the caller must ignore the
// results of the operations that want facts.
func (d deriver) compile(ctx context.Context, in change.File) (results map[string]change.Derived, hasFacts bool, err error) {
	results = change.Compile(in)
	if !slices.ContainsFunc(in.Operations, func(op *change.Operation) bool { return results[op.Name].WantsFacts }) {
		return results, false, nil
	}
	if in.HasFacts, err = d.facts.Usable(ctx, d.creates); in.HasFacts {
		results = change.Compile(in)
	}
	return results, in.HasFacts, err
}

// readTables reads the tables of the operations. If a table cannot be read, the result also omits the tables that may
// be the same table under another name, because a lock mode depends on all changes of a table.
func (d deriver) readTables(
	ctx context.Context, operations []*change.Operation,
) (tables map[change.TableName]*change.Table, failure error) {
	tables = map[change.TableName]*change.Table{}
	unread := map[string]bool{}
	for _, op := range operations {
		for _, name := range op.Tables() {
			if _, known := tables[name]; known || unread[strings.ToLower(name.Name)] {
				continue
			}
			table, err := d.readTable(ctx, name)
			if errors.Is(err, ErrUnchecked) {
				unread[strings.ToLower(name.Name)], failure = true, err
			} else if err != nil {
				table = &change.Table{Unusable: "cannot be read from the catalog: " + err.Error()}
			}
			tables[name] = table
		}
	}
	maps.DeleteFunc(tables, func(name change.TableName, _ *change.Table) bool { return unread[strings.ToLower(name.Name)] })
	return tables, failure
}

// template parses the derived YAML, and has the server check its statements.
func (d deriver) template(ctx context.Context, source *change.Operation, result change.Derived) (*template, error) {
	file, _, err := (&parser{dialect: d.dialect, lenient: true, maxStatements: maxDerived}).parse([]byte(asFile(result.YAML)))
	if err != nil {
		return nil, fmt.Errorf("line %d: operation %s: in the reservation that was derived from it: %w", source.Line, source.Name, err)
	}
	t := file[source.Name]
	t.derived = &derivation{source: source, Derived: result}
	t.handWritten = false
	// The catalog bounds the values, so each phase is rehearsed only until it has passed once.
	t.definition.proven.required = nil
	for i := range t.allStatements {
		s := &t.allStatements[i]
		s.line = source.Line
		s.silent, s.UsualRows, s.anyRows = !result.Statements[i].IsRead, result.Statements[i].UsualRows, result.Statements[i].AnyRows
		s.implied = result.Statements[i].Implied
		if err := s.check(ctx, source.Name, d.check); err != nil {
			return nil, err
		}
	}
	if err = t.definition.seal(); err == nil && source.Example != nil { // seal again, to include UsualRows
		err = t.setExample(source.Name, source.Example)
	}
	return t, err
}

// asFile returns an operations file with the given entries.
func asFile(entries string) string {
	text := "operations:\n"
	for line := range strings.Lines(entries) {
		text += "  " + line
	}
	return text
}

// deriveAll is like derive, but fails with the first problem of any operation.
func (d deriver) deriveAll(ctx context.Context, file operationsFile) (operationsFile, error) {
	// Holds must not be moved for a file that may yet be rejected, and stranded holds must not count as an
	// error in the file.
	d.mover = nil
	derived, problems := d.derive(ctx, file)
	for _, source := range file.sources() {
		if err := problems[source.Name]; err != nil {
			return nil, err
		}
	}
	return derived, derived.checkLimits()
}

// checkLimits applies the limits of the whole file.
func (f operationsFile) checkLimits() error {
	all := map[string]wire.Declaration{}
	for name, t := range f {
		all[name] = t.Declaration
	}
	_, err := declare.Compile(wire.Declarations{Operations: all})
	return err
}

// deriveForReport calls derive for --check. It adds the problems and the derived YAML to the report.
func (d deriver) deriveForReport(ctx context.Context, file operationsFile, report *agent.OperationsReport) (operationsFile, error) {
	derived, problems := d.derive(ctx, file)
	entries := ""
	for _, source := range derived.sources() {
		switch problem := problems[source.Name]; {
		case errors.Is(problem, ErrUnchecked):
			return nil, problem
		case problem != nil && slices.Contains(report.Problems, problem.Error()): // the variants of an operation share its problem
		case problem != nil:
			report.Problems = append(report.Problems, problem.Error())
		default:
			entries += derived[source.Name].derived.Printed
			report.Warnings = append(report.Warnings, derived[source.Name].derived.Warnings...)
			report.Notes = append(report.Notes, derived[source.Name].derived.Advice...)
		}
	}
	d.mover.report(report)
	d.reportShortCounters(ctx, report)
	if entries != "" {
		report.Derived = asFile(entries)
	}
	return derived, derived.checkLimits()
}
