package sqlagent

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/declare"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/participant"
)

// definition has the statements that end the reservations of one version of an operation. A definition is stored in the
// database as JSON, so later versions of Assent must be able to read its format.
type definition struct {
	Name    string              `json:"name"`
	Confirm []templateStatement `json:"confirm,omitempty"`
	Cancel  []templateStatement `json:"cancel,omitempty"`

	encoded json.RawMessage
	version string
	reserve string // see hashReserve; empty in a stored definition
	pace    pace
	proven  provenValues
}

// seal derives the version from the statements.
func (d *definition) seal() (err error) {
	d.encoded, err = json.Marshal(d)
	digest := sha256.Sum256(d.encoded)
	d.version = hex.EncodeToString(digest[:12])
	return err
}

// ending returns the statements that a decision runs, and their key in the file.
func (d *definition) ending(phase participant.Phase) (statements []templateStatement, key string) {
	if phase == participant.PhaseRollback {
		return d.Cancel, "cancel"
	}
	return d.Confirm, "confirm"
}

// endings returns the statements of the confirm and of the cancel, without their arguments. d may be nil.
func (d *definition) endings() [][]Statement {
	if d == nil {
		return nil
	}
	return [][]Statement{unbound(d.Confirm), unbound(d.Cancel)}
}

func unbound(statements []templateStatement) []Statement {
	return arguments(nil).bind(statements).Statements
}

// reserved is one operation of a reservation. The record of a reservation is a list of reserved values. Records are
// stored in the database, so later versions of Assent must be able to read this format.
type reserved struct {
	Version string    `json:"version"`
	Args    arguments `json:"args"`
	Keys    []string  `json:"keys,omitempty"`
	Locks   KeyLocks  `json:"locks"`   // nil in a record of 0.5.0
	Reserve string    `json:"reserve"` // see hashReserve; empty in a record of 0.5.0
}

// plan is the operations of a branch that reserves.
type plan []invocation

// Step is the statements that one operation runs in one phase.
type Step struct {
	*Operation
	Index int // the operation's position in its branch
	// NeedsRows is false if only the row counts of the statements matter.
	NeedsRows bool
	// Control is true for the agent's own statements around a rehearsal. An operations file could not contain such
	// statements.
	Control bool
	// ResetsSettings marks a control step after which the engine must restore the role and the settings of a new phase.
	ResetsSettings bool
	// Optional marks the step that begins a rehearsal of values, which is abandoned if it meets a lock.
	Optional bool
	// Contained is true if the statements cannot change a setting of their session.
	Contained bool
	// Declared is true if the statements were derived from declared changes. Each is then a plain SELECT, INSERT, UPDATE or DELETE.
	Declared bool
	// ArgumentTypes is copied from change.Derived, if Declared is set.
	ArgumentTypes string

	source    []templateStatement
	promises  *definition       // set if the step is a reserve
	rehearsed bool              // a later step undoes it
	proves    participant.Phase // the decision that this step rehearses exactly as it will run, if any
}

// IsReserve reports whether the step is a reserve, which is the last chance to refuse its operation.
func (s Step) IsReserve() bool { return s.promises != nil }

// Endings returns the statements of a reserve's confirm and cancel, without their arguments.
func (s Step) Endings() [][]Statement { return s.promises.endings() }

// NeedsReset reports whether the session must be reset after the step.
func (s Step) NeedsReset() bool { return len(s.Statements) > 0 && !s.Contained && !s.Control }

// TouchesSettings reports whether the step may change the session's settings, or resets them.
func (s Step) TouchesSettings() bool { return s.NeedsReset() || s.ResetsSettings }

func (s *Step) setOrigin(t *template) {
	if s.Declared = t.isDerived() && !t.isOutdated(); s.Declared {
		s.Contained, s.ArgumentTypes = t.derived.Contained, t.derived.ArgumentTypes
	}
}

// ReadsGeneratedKey reports whether the text of a statement asks the session for the last key that it has generated.
func (s Step) ReadsGeneratedKey() bool {
	return slices.ContainsFunc(s.source, func(s templateStatement) bool { return s.readsGeneratedKey })
}

// Run is Operation.Run for the step.
func (s Step) Run(execute func(statement int, r *StatementResult) error) (Result, error) {
	result, err := s.run(s.Index, s.NeedsRows, execute)
	if s.Control { // the statement has no position in the file
		err = errors.Unwrap(err)
	}
	return result, err
}

// plan returns the operations of a branch that reserves. For any other branch, both results are nil. The errors of plan
// are like the errors of Resolve.
func (c *Catalog) plan(ctx context.Context, transaction string, payloads []json.RawMessage) (plan, error) {
	if c == nil || !c.reserves.Load() {
		return nil, nil
	}
	v, fields, reserves := c.versions.Load(), make([]declare.Payload, len(payloads)), false
	for i, payload := range payloads {
		var err error
		if fields[i], err = declare.Fields(payload); err != nil {
			return nil, NoAt(i, ClassPayload, "the payload %v", err)
		}
		name, _ := fields[i].Op()
		reserves = reserves || v.current[name].reserves() || v.previous[name].reserves()
	}
	if !reserves {
		return nil, nil
	}
	var p plan
	for i := range fields {
		if name, named := fields[i].Op(); named {
			in, err := c.invoke(ctx, name, fields[i], i)
			if err == nil && in.isDerived() {
				err = c.mover.admit(ctx, in)
			}
			if err != nil {
				return nil, err
			}
			if in.reserves() {
				in.args.identify(c.quotedService, transaction, i)
				p = append(p, in)
			}
		}
	}
	if len(p) > 0 && len(p) < len(payloads) {
		return nil, p[0].refuseMixed()
	}
	return p, nil
}

// refuseMixed returns the no vote for an operation that reserves, in a branch that needs an open database transaction.
func (t *template) refuseMixed() error {
	const limit = `so it cannot run before the commit ("when":"now"), or beside an operation with statements at this service`
	if t.isDerived() && t.onlyReads() {
		return No(ClassPayload, `%s is a declared read, %s: replace it with what the agent's --check prints for it, and write "statements" `+
			`instead of "reserve"; the transaction's other operations at this service then need statements too, `+
			"and the database must allow prepared transactions", t.definition.Name, limit)
	}
	return No(ClassPayload, "%s reserves, %s: %s", t.definition.Name, limit, mixedRemedy)
}

// mixedRemedy says how to keep both kinds of operation in one transaction.
const mixedRemedy = "make the other operations reserve too, or serve those that reserve as a second service on the same database " +
	"(docs/guides/reservations.md#beside-operations-with-statements)"

// mixedNotes returns a note if the file has operations that cannot share a branch. Tests easily miss that: with several
// databases, only the transactions that use both kinds in the same database are refused.
func (f operationsFile) mixedNotes() []string {
	names := slices.Sorted(maps.Keys(f))
	reserves := func(name string) bool { return f[name].reserves() || f[name].isDerived() }
	reserving, other := slices.IndexFunc(names, reserves), slices.IndexFunc(names, func(name string) bool { return !reserves(name) })
	if reserving < 0 || other < 0 {
		return nil
	}
	return []string{fmt.Sprintf("a transaction cannot use an operation that reserves, such as %s, beside one with statements, such as %s, "+
		"at this service; if it must, %s", names[reserving], names[other], mixedRemedy)}
}

// record returns what the branch's row must keep for its confirm or cancel.
func (p plan) record() json.RawMessage {
	record := make([]reserved, len(p))
	for i, in := range p {
		record[i] = reserved{in.definition.version, in.spareArguments(), in.keys(nil), keyLocksOf(in.locks), in.definition.reserve}
		for _, s := range in.allStatements[len(in.statements):] {
			for _, name := range s.Params {
				record[i].Args[name] = in.args[name]
			}
		}
	}
	encoded, _ := json.Marshal(record) //nolint:errchkjson // the arguments are valid JSON
	return encoded
}

// reserveSteps returns the work of the prepare, which has one step for each operation's reserve. In a one-phase commit,
// the operations' confirms follow the reserves.
func (p plan) reserveSteps(onePhase bool) []Step {
	steps := make([]Step, len(p))
	for i, in := range p {
		steps[i] = Step{Operation: in.args.bind(in.statements), Index: i, NeedsRows: in.hasResult(), source: in.statements}
		steps[i].key, steps[i].promises = "reserve", in.definition
		steps[i].setOrigin(in.template)
	}
	if onePhase {
		return slices.Concat(steps, expectUsual(p.endingSteps(participant.PhaseCommit, true)))
	}
	return steps
}

// endSteps returns the work of a decision. Cancels run in reverse order.
func (p plan) endSteps(phase participant.Phase) []Step { return p.endingSteps(phase, false) }

func (p plan) endingSteps(phase participant.Phase, onePhase bool) []Step {
	steps := make([]Step, len(p))
	for i, in := range p {
		statements, key := in.definition.ending(phase)
		if onePhase {
			statements = withoutReports(statements)
		}
		steps[i] = Step{Operation: in.args.bind(statements), Index: i, source: statements}
		steps[i].key = key
		steps[i].setOrigin(in.template)
	}
	if phase == participant.PhaseRollback {
		slices.Reverse(steps)
	}
	return steps
}

// voteResults is Dialect.VoteResults, given the prepare's steps and their results.
func (p plan) voteResults(d Dialect, steps []Step, results []Result) ([]json.RawMessage, error) {
	results = results[slices.IndexFunc(steps, func(s Step) bool { return !s.rehearsed }):]
	for i, in := range p {
		if !in.hasResult() {
			results[i] = Result{Encoded: json.RawMessage(null)}
		}
	}
	return d.VoteResults(results[:len(p)])
}

// keys returns the keys that the branch may write, in order. The keys only guide scheduling, so it does not matter if
// the same row could also be named by a key with another spelling.
func (p plan) keys() (keys []string) {
	for _, in := range p {
		keys = append(keys, in.keys(nil)...)
	}
	slices.SortFunc(keys, compareKeys)
	return keys
}

// compareKeys puts account/9 before account/10, which is the order in which applications lock rows.
func compareKeys(a, b string) int { return cmp.Or(cmp.Compare(len(a), len(b)), cmp.Compare(a, b)) }

// keys returns the operation's keys that contain one of the given parameters. If no key contains any of the parameters,
// it returns all keys. Keys that are locked for reading are always left out.
func (in invocation) keys(params []string) (keys []string) {
	for _, lock := range in.Locks {
		if isForReading(lock) ||
			len(params) > 0 && !slices.ContainsFunc(params, func(name string) bool { return strings.Contains(lock.Key, "{"+name+"}") }) {
			continue
		}
		key := ""
		for rest := lock.Key; rest != ""; {
			var literal, name string
			literal, rest, _ = strings.Cut(rest, "{")
			name, rest, _ = strings.Cut(rest, "}")
			key += literal + string(in.args[name])
		}
		keys = append(keys, key)
	}
	if len(keys) == 0 && len(params) > 0 {
		return in.keys(nil)
	}
	return keys
}

func (t *template) reserves() bool { return t != nil && t.definition != nil }

// hasResult reports whether the client gets the rows that the reserve returns. An operation with a commute lock has no
// result, because its rows would show the reservations of other transactions.
func (t *template) hasResult() bool { return !t.commutes() && (!t.isDerived() || t.derived.Reads()) }

func (t *template) commutes() bool {
	return slices.ContainsFunc(t.Locks, func(l wire.DeclaredLock) bool { return l.Mode == wire.Commute })
}
