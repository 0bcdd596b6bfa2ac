package mysql

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
)

const (
	// engineCheckTTL is how long a table's successful check is cached.
	engineCheckTTL    = 5 * time.Second
	maxCheckedTargets = 4096
)

// agentTables must not be written by a branch: without its outcome row, a branch could be applied twice.
var agentTables = []string{"assent_outcome", "assent_watermark", "assent_cluster", "assent_v1_decision"}

// engineCheck rejects a write to a table outside InnoDB before it runs, because neither server can undo it. It
// follows views and triggers as far as the account may read their definitions. It does not follow stored
// routines. session.inspect detects the writes that this check misses.
type engineCheck struct {
	log     *slog.Logger
	keyless sync.Map // the tables that warnWithoutPrimaryKey has reported

	mu     sync.Mutex
	passed map[target]time.Time // when each entry expires
}

// check returns a rejection if one of the targets leads to a table outside InnoDB.
func (c *engineCheck) check(ctx context.Context, s *session, targets []target) error {
	for _, t := range targets {
		if c.hasPassed(t) {
			continue
		}
		exists, err := c.followTarget(ctx, s, t, "", map[target]bool{})
		if err != nil {
			return err
		}
		if exists { // a missing table may yet be created with any engine
			c.pass(t)
		}
	}
	return nil
}

func (c *engineCheck) hasPassed(t target) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return time.Now().Before(c.passed[t])
}

func (c *engineCheck) pass(t target) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.passed == nil || len(c.passed) >= maxCheckedTargets {
		c.passed = make(map[target]time.Time)
	}
	t.schema, t.table = strings.Clone(t.schema), strings.Clone(t.table) // do not retain the statement
	c.passed[t] = time.Now().Add(engineCheckTTL)
}

// reset makes the next checks look up every table again.
func (c *engineCheck) reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.passed = nil
}

// followTarget looks up a target and everything that writing it also writes. path names the views and triggers
// that led to it.
func (c *engineCheck) followTarget(ctx context.Context, s *session, t target, path string, seen map[target]bool) (exists bool, err error) {
	t.schema = cmp.Or(t.schema, s.schema)
	if seen[t] {
		return true, nil
	}
	seen[t] = true
	if slices.Contains(agentTables, strings.ToLower(t.table)) {
		return true, sqlagent.Reject(sqlagent.ClassStatement, "it writes or joins table %q%s, which holds the agent's records", t.table, path)
	}
	schema, table := string(appendString(nil, []byte(t.schema))), string(appendString(nil, []byte(t.table)))
	follow := func(targets []target, through string) error {
		for _, next := range targets {
			next.schema = cmp.Or(next.schema, t.schema)
			if _, err := c.followTarget(ctx, s, next, path+" through "+through, seen); err != nil {
				return err
			}
		}
		return nil
	}
	found, err := s.query(ctx,
		`SELECT table_type, engine FROM information_schema.tables WHERE table_schema = `+schema+` AND table_name = `+table)
	if err != nil || len(found) == 0 {
		return false, err // the server reports a missing table when the statement runs
	}
	switch kind, engine := found[0][0], found[0][1]; {
	case kind == "VIEW":
		views, err := s.query(ctx, `SELECT view_definition FROM information_schema.views WHERE table_schema = `+schema+` AND table_name = `+table)
		if err != nil || len(views) == 0 {
			return false, err
		}
		definition, _ := tokenize(views[0][0]) // a view may use syntax that is forbidden in a payload
		return true, follow(viewTargets(definition, t.events), fmt.Sprintf("view %q", t.table))
	case engine != "" && !strings.EqualFold(engine, "InnoDB"):
		alternative := ", or only read it in a subquery"
		if engine == "Aria" { // see worker.run
			alternative = ""
		}
		return true, sqlagent.Reject(sqlagent.ClassStatement,
			"it writes or joins table %q%s, whose engine is %s, so it could not be rolled back: "+
				"convert the table with ALTER TABLE … ENGINE=InnoDB%s",
			t.schema+"."+t.table, path, engine, alternative)
	}
	if err := c.warnWithoutPrimaryKey(ctx, s, t, schema, table); err != nil {
		return true, err
	}
	triggers, err := s.query(ctx, `SELECT trigger_name, event_manipulation, action_statement FROM information_schema.triggers
		WHERE event_object_schema = `+schema+` AND event_object_table = `+table)
	if err != nil {
		return true, err
	}
	for _, trigger := range triggers {
		var fires events
		for name := range strings.SplitSeq(trigger[1], ",") { // newer MariaDB versions allow several events
			fires |= eventNames[name]
		}
		if fires&t.events == 0 {
			continue
		}
		body, _ := tokenize(trigger[2]) // as for a view
		if err := follow(writeTargets(body), fmt.Sprintf("trigger %q", trigger[0])); err != nil {
			return true, err
		}
	}
	return true, nil
}
