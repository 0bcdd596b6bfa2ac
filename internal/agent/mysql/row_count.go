package mysql

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
)

// The agent's sessions count matched rows, because an expectation must hold for an UPDATE that changes nothing. Many clients
// count changed rows instead. For them, ROW_COUNT() is 0 after ON DUPLICATE KEY UPDATE id = id has found a duplicate. For the
// agent it is 1, as for a new row, so "credit only if the payment is new" would credit twice.

const (
	upsertCountWarning = "reads ROW_COUNT() after ON DUPLICATE KEY UPDATE: the agent counts matched rows, " +
		"so an unchanged duplicate counts as 1, like a new row; detect a new row with INSERT IGNORE"

	// routinesTimeout bounds the search of routines and triggers, which delays the agent's start.
	routinesTimeout = 3 * time.Second
)

// routinesWithUpserts selects the kind, name and body of the candidates. The server hides a body from an account that lacks the
// privilege to read it. MariaDB must not wait for a locked table, whose migration may be waiting for a branch of this agent.
const routinesWithUpserts = `/*M! SET STATEMENT lock_wait_timeout = 0 FOR */
	SELECT LOWER(routine_type), routine_name, routine_definition FROM information_schema.routines
	WHERE routine_schema = DATABASE() AND UPPER(routine_definition) LIKE '%DUPLICATE%'
	UNION ALL SELECT 'trigger', trigger_name, action_statement FROM information_schema.triggers
	WHERE event_object_schema = DATABASE() AND UPPER(action_statement) LIKE '%DUPLICATE%'
	ORDER BY 1, 2`

func (ts tokens) upsertsAt(i int) bool { return ts[i].is("DUPLICATE") && ts.at(i-1).is("ON") }

// readsCountAfterUpsert reports whether SQL calls ROW_COUNT, or gets it from the diagnostics, after an ON DUPLICATE KEY.
func readsCountAfterUpsert(sql string) bool {
	ts, _ := tokenize(sql) // a routine may use syntax that is forbidden in a payload
	upserted, inDiagnostics := false, false
	for i, t := range ts {
		switch {
		case ts.upsertsAt(i):
			upserted = true
		case t.is("DIAGNOSTICS", ";"):
			inDiagnostics = !t.is(";")
		case upserted && t.is("ROW_COUNT") && (inDiagnostics || ts.at(i+1).is("(")):
			return true
		}
	}
	return false
}

// rowCountWarnings describes the parts of the DSN, the operations file and the database that seem to expect counts of
// changed rows. After an error, it returns those that it has found.
func (s *Settings) rowCountWarnings(ctx context.Context, d *database) (warnings []string, err error) {
	source, err := s.readDSN()
	if err != nil {
		return nil, err
	}
	if source.changedRows != "" {
		warnings = append(warnings, "the DSN's "+source.changedRows+" is ignored: row_count, expect and ROW_COUNT() "+
			"count matched rows, even if their values do not change; remove it once no statement relies on it")
	}
	operations, err := s.HandWrittenTexts(sqlagent.MySQL)
	if err != nil {
		return warnings, err
	}
	for _, name := range slices.Sorted(maps.Keys(operations)) {
		if readsCountAfterUpsert(strings.Join(operations[name], separator)) {
			warnings = append(warnings, fmt.Sprintf("operation %s %s", name, upsertCountWarning))
		}
	}
	ctx, cancel := context.WithTimeout(ctx, routinesTimeout)
	defer cancel()
	err = onSession(ctx, d.db, func(s *session) error {
		routines, err := s.query(ctx, routinesWithUpserts)
		for _, routine := range routines {
			if kind, name, body := routine[0], routine[1], routine[2]; readsCountAfterUpsert(body) {
				warnings = append(warnings, fmt.Sprintf("%s %s %s", kind, name, upsertCountWarning))
			}
		}
		return err
	})
	return warnings, err
}

// suspectRowCounts is rowCountWarnings for callers that must not fail because of a warning.
func (s *Settings) suspectRowCounts(ctx context.Context, d *database) []string {
	warnings, err := s.rowCountWarnings(ctx, d)
	if err != nil {
		d.log.Warn("failed to search for code that expects counts of changed rows", "error", err)
	}
	return warnings
}

// warnOfUpsertCount logs one warning for the SQL that the agent does not know at its start: that of clients, and of a later file.
func (w *worker) warnOfUpsertCount(operations []*operation) {
	upserted := false
	for _, op := range operations {
		for i := range op.statements {
			st := &op.statements[i]
			if upserted && st.readsRows && !w.warnedOfUpsertCount.Swap(true) {
				w.log.Warn("a branch "+upsertCountWarning, "operation", op.index, "statement", i)
			}
			upserted = upserted || st.upserts
		}
	}
}
