package mysql

import (
	"fmt"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
)

// lockKeys returns the statement that takes key locks until the transaction ends.
//
// Each bucket is a row of the outcome table, so that key locks need no other table or privilege. The row's key sorts
// after every transaction id, so no version of Assent deletes the row. The statement locks the rows in the order given,
// and creates those that are missing, as after a restore. A locking read would skip missing rows.
func lockKeys(locks sqlagent.KeyLocks) string {
	text := []byte(`INSERT INTO assent_outcome (txn, branch, state, digest, op_count, one_phase, token, term, home, updated_ms) VALUES `)
	for i, bucket := range locks {
		if i > 0 {
			text = append(text, ',')
		}
		text = fmt.Appendf(text, `('reservation:lock',%d,'read_only','',0,0,'',0,0,0)`, bucket)
	}
	return string(text) + ` ON DUPLICATE KEY UPDATE term = term`
}
