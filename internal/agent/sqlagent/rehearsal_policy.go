package sqlagent

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/participant"
)

// This file decides whether an operation's values are rehearsed. It does not affect the rehearsal of operations that
// share a key; see dependsOnOwnConfirm.

// rehearsalPolicy is when the confirm and cancel of an operation are rehearsed.
type rehearsalPolicy uint8

const (
	rehearseUnproven rehearsalPolicy = iota // see provenValues
	rehearseNever
	rehearseEveryConfirm // always rehearse the confirm, and the cancel if it is unproven
	rehearseForCheck     // like rehearseUnproven, but a proven confirm gets checkRehearsal
)

const (
	// checkLifetime is how soon a migration that adds a CHECK is noticed.
	checkLifetime = 10 * time.Second
	// checkPatience bounds how long a prepare waits for the catalog.
	checkPatience = time.Second
)

// checkCache remembers the effects of an operation's confirm.
type checkCache struct {
	mu      sync.Mutex
	effects []confirmEffects // by statement; nil until the catalog has responded; never modified in place
	readAt  time.Time
}

// setPolicies sets the rehearsal policy of each operation of a prepare.
func (r *Reservations) setPolicies(ctx context.Context, p plan) {
	r.setPoliciesBy(p, func(t *template) []confirmEffects { return t.currentEffects(ctx, r.catalog.dialect, r.engine.Tables) })
}

// setKnownPolicies is like setPolicies, but returns false instead of waiting for the database.
func (r *Reservations) setKnownPolicies(p plan) (known bool) {
	known = true
	r.setPoliciesBy(p, func(t *template) []confirmEffects {
		c := &t.checks
		if !c.mu.TryLock() {
			known = false
			return nil
		}
		defer c.mu.Unlock()
		known = known && time.Since(c.readAt) < checkLifetime
		return c.effects
	})
	return known
}

func (r *Reservations) setPoliciesBy(p plan, effectsOf func(*template) []confirmEffects) {
	var checked []int
	for i, in := range p {
		switch {
		case in.isDerived() && in.derived.Rehearses:
			p[i].policy = rehearseEveryConfirm
		case !in.handWritten:
		case !in.allowsRehearsals(r.catalog.noRehearsals):
			p[i].policy = rehearseNever
		case in.isExclusive() && mayViolateCheck(effectsOf(in.template)):
			checked = append(checked, i)
		}
	}
	if len(checked) == 0 {
		return
	}
	for i, in := range p {
		p[i].effects = effectsOf(in.template)
	}
	policy := rehearseEveryConfirm
	if p.canAvoidGaps() {
		policy = rehearseForCheck
	}
	for _, i := range checked {
		p[i].policy = policy
	}
}

func (t *template) allowsRehearsals(offByDefault bool) bool {
	if t.rehearse != nil {
		return *t.rehearse
	}
	return !offByDefault
}

// isExclusive reports whether the operation has an exclusive key. Only then does a rehearsal see the rows as the confirm will.
func (t *template) isExclusive() bool {
	return len(t.Locks) == 0 || slices.ContainsFunc(t.Locks, func(l wire.DeclaredLock) bool { return l.Mode == wire.Exclusive })
}

// mayViolateCheck reports whether a confirm may update a table with a CHECK. Whether the confirm passes then depends on
// the row, so earlier rehearsals prove nothing.
func mayViolateCheck(effects []confirmEffects) bool {
	return effects == nil || slices.ContainsFunc(effects, func(e confirmEffects) bool { return e.meetsCheck })
}

// currentEffects returns the effects of the confirm, or nil if the catalog has never responded.
func (t *template) currentEffects(ctx context.Context, dialect Dialect, lookUp TablesFunc) []confirmEffects {
	c := &t.checks
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.readAt) < checkLifetime {
		return c.effects
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), checkPatience) // other calls wait for the result
	defer cancel()
	if effects, err := readEffects(ctx, dialect, lookUp, t.definition.Confirm); err == nil {
		// After an error, the previous result stays.
		c.effects = effects
	}
	c.readAt = time.Now()
	return c.effects
}

func readEffects(ctx context.Context, dialect Dialect, lookUp TablesFunc, statements []templateStatement) ([]confirmEffects, error) {
	effects := make([]confirmEffects, len(statements))
	for i, s := range statements {
		tables, err := s.tables(ctx, lookUp)
		if err != nil {
			return nil, err
		}
		effects[i] = dialect.confirmEffects(s, tables)
	}
	return effects, nil
}

// needsRehearsal reports whether a decision must be rehearsed with the operation's values.
func (in invocation) needsRehearsal(phase participant.Phase) bool {
	if in.policy == rehearseEveryConfirm && phase == participant.PhaseCommit {
		return true
	}
	return in.policy != rehearseNever && !in.isProven(phase)
}

// rehearsalWarnings returns, for each decision, the first way in which rehearsing it can do harm. An operation that
// sets rehearse gets no warning, because its author has already decided.
func (c *fileCheck) rehearsalWarnings(ctx context.Context, name string, t *template) (warnings []string, err error) {
	if !t.handWritten || t.rehearse != nil || c.noRehearsals {
		return nil, nil
	}
	for _, phase := range decisions {
		statements, key := t.definition.ending(phase)
		for _, s := range statements {
			tables, err := s.tables(ctx, c.Tables)
			if err != nil {
				return warnings, err
			}
			if harm := c.dialect.rehearsalHarm(s, tables); harm != "" {
				const advice = "add rehearse: false to the operation, or rehearse: true if that does not matter"
				warnings = append(warnings, fmt.Sprintf("line %d: the %s of %s %s: %s", s.line, key, name, harm, advice))
				break
			}
		}
	}
	return warnings, nil
}

var (
	drawsNumber = regexp.MustCompile(`(?i)\b(?:nextval|next\s+value\s+for)\b`)
	assignments = regexp.MustCompile(`(?is)\bset\b.*?(?:\bwhere\b|$)`)
)

// rehearsalHarm describes how rehearsing a statement can leave gaps or refuse wrongly, or returns "".
func (d Dialect) rehearsalHarm(s templateStatement, tables []Table) string {
	const (
		gaps    = "each rehearsal leaves a gap in its numbers"
		refuses = "a rehearsal refuses if it depends on another branch's rows"
		either  = "a rehearsal may leave gaps in sequences, or refuse if it depends on another branch's rows"
	)
	switch {
	case drawsNumber.Match(d.code(s.SQL)):
		return "draws from a sequence, so " + gaps
	case d.callsRoutine(s):
		return "calls a function, so " + either
	}
	for _, t := range tables {
		refers := s.meetsForeignKey(t)
		switch draws := t.Inserts && t.HasSequence; {
		case draws && refers:
			return fmt.Sprintf("inserts into %q, which has a sequence and a foreign key, so %s", t.Name, either)
		case draws:
			return fmt.Sprintf("inserts into %q, which has a sequence, so %s", t.Name, gaps)
		case refers:
			return fmt.Sprintf("writes %q under a foreign key, so %s", t.Name, refuses)
		case t.hasHiddenEffects():
			return fmt.Sprintf("writes %q, which has a trigger or is a view, so %s", t.Name, either)
		}
	}
	return ""
}

// meetsForeignKey reports whether a foreign key may reject what the statement does to one of its tables.
func (s templateStatement) meetsForeignKey(t Table) bool {
	assigned := strings.ToLower(assignments.FindString(s.SQL))
	isAssigned := func(column string) bool { return containsName(assigned, strings.ToLower(column)) }
	return t.Inserts && len(t.ForeignKeys) > 0 || t.Updates && slices.ContainsFunc(t.ForeignKeys, isAssigned) || t.Deletes && t.Referenced
}

func containsName(sql, name string) bool {
	return regexp.MustCompile(`(?:^|[^\pL\d_])` + regexp.QuoteMeta(name) + `(?:$|[^\pL\d_])`).MatchString(sql)
}
