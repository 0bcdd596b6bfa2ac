package mysql

import (
	"context"
	"fmt"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
)

// lockKeys takes key locks until the transaction ends. prefix is statements that precede it in the request.
//
// Each bucket is a row of the outcome table, so that it needs no other table or privilege. Its key sorts after every
// transaction id, so no version deletes it. The statement locks the rows in the order given, and creates those that are
// missing, as after a restore. A locking read would skip them.
func (s *session) lockKeys(ctx context.Context, prefix string, locks sqlagent.KeyLocks) error {
	text := []byte(prefix + `INSERT INTO assent_outcome (txn, branch, state, digest, op_count, one_phase, token, term, home, updated_ms) VALUES `)
	for i, bucket := range locks {
		if i > 0 {
			text = append(text, ',')
		}
		text = fmt.Appendf(text, `('reservation:lock',%d,'read_only','',0,0,'',0,0,0)`, bucket)
	}
	return s.exec(ctx, string(text)+` ON DUPLICATE KEY UPDATE term = term`)
}
