package mysql

import (
	"slices"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
)

// ROW_COUNT(), FOUND_ROWS() and @@warning_count describe the session's previous statement. So the agent looks up
// tables before a call's first statement (worker.lookUp), and a group adds no queries for row counts to a call that reads
// a count (canJoin). Between two calls the agent must inspect the session, and cannot restore those values.

// errEarlierCall is better than a wrong count, with which "credit only if the debit has changed a row" would commit
// half of a transfer.
var errEarlierCall = sqlagent.Reject(sqlagent.ClassStatement,
	"ROW_COUNT(), FOUND_ROWS() and @@warning_count cannot see the statements of an earlier call: put both statements in one operation")

// firstStatement returns nil if the operations have no statement.
func firstStatement(operations []*operation) *statement {
	for _, op := range operations {
		if len(op.statements) > 0 {
			return &op.statements[0]
		}
	}
	return nil
}

// checkLaterCall rejects operations that ask about a statement of their branch's previous call.
func checkLaterCall(s *session, operations []*operation) error {
	// MariaDB keeps its warnings until a statement uses a table, and the inspection uses none.
	if st := firstStatement(operations); st != nil && (st.readsCount || st.readsWarnings && !s.mariaDB) {
		return errEarlierCall
	}
	// FOUND_ROWS() describes the last SELECT, however many writes have followed it.
	for _, op := range operations {
		for i := range op.statements {
			switch st := &op.statements[i]; {
			case st.readsFound:
				return errEarlierCall
			case st.query, st.selects:
				return nil
			}
		}
	}
	return nil
}

// hideOwnCount makes ROW_COUNT() return 0 in the first statement of a transaction, as it does after BEGIN.
func hideOwnCount(operations []*operation) {
	if st := firstStatement(operations); st != nil && st.readsCount {
		st.afresh = true
	}
}

// hideRehearsedKey keeps the operations after a savepoint or its rollback from reading an earlier key. A rollback
// does not restore LAST_INSERT_ID(), so a reserve would get the key of a row that its rehearsal has inserted and undone.
func hideRehearsedKey(operations []*operation) {
	if st := firstStatement(operations); st != nil && !st.control && slices.ContainsFunc(operations, (*operation).readsLastInsertID) {
		st.afresh = true
	}
}
