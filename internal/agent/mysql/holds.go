package mysql

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
)

const createHolds = `CREATE TABLE IF NOT EXISTS assent_v1_hold (
	target        VARBINARY(800)  NOT NULL,
	row_key       VARBINARY(1024) NOT NULL,
	name          VARBINARY(512)  NOT NULL,
	kind          VARBINARY(32)   NOT NULL,
	service       VARBINARY(255)  NOT NULL,
	amount        DECIMAL(65, 30) NOT NULL DEFAULT 0,
	held_value    LONGBLOB,
	expires_at    DATETIME(6),
	due_at        DATETIME(6),
	recipe        MEDIUMBLOB,
	failure       BLOB,
	failing_since DATETIME(6),
	used_by       VARBINARY(320),
	intact        BOOLEAN,
	new_value     LONGBLOB,
	PRIMARY KEY (target, row_key, name, kind),
	KEY hold_name (name),
	KEY hold_due (service, due_at),
	KEY hold_used (used_by)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC`

// expirySettings may be used only in a session of expiryPool, because the variables outlast a transaction.
var expirySettings = fmt.Sprintf(`SET innodb_lock_wait_timeout = 1, lock_wait_timeout = 1, wait_timeout = %.0f`,
	sqlagent.GroupIdleLimit.Seconds())

// expiryPool returns the pool for expiry. The pool closes an idle connection before the server's wait_timeout would.
func expiryPool(c connector) *sql.DB {
	db := sql.OpenDB(c)
	db.SetConnMaxIdleTime(time.Second)
	return db
}

func (d *database) holdTable(lockTimeout time.Duration) sqlagent.HoldTable {
	return sqlagent.HoldTable{
		DB: d.db,
		State: func(ctx context.Context, create bool) (state sqlagent.TableState, err error) {
			err = d.inspectSchema(ctx, lockTimeout, func(s *session) (err error) {
				state, err = s.holdsState(ctx, create)
				return err
			})
			if errors.Is(err, sqlagent.ErrUnchecked) {
				return state, err
			}
			return state, nil // any other error is a missing privilege
		},
		Begin:       d.beginExpiry,
		IsTransient: func(err error) bool { return !rejectsStatement(err) },
	}
}

// beginExpiry begins a transaction in a session whose settings no trigger of an earlier expiry has changed.
func (d *database) beginExpiry(ctx context.Context) (*sql.Tx, error) {
	for {
		tx, err := d.expiring.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelReadCommitted})
		if err != nil {
			return nil, err
		}
		changed := false
		err = onSession(ctx, tx, func(s *session) error {
			row, err := s.queryRowAfter(ctx, []string{expirySettings}, `SELECT `+sessionSettings)
			changed = err == nil && row[0] != s.settings
			s.tainted = s.tainted || changed
			return err
		})
		if err == nil && !changed {
			return tx, nil
		}
		if err := errors.Join(err, tx.Rollback()); err != nil {
			return nil, err
		}
	}
}

func (s *session) holdsState(ctx context.Context, create bool) (sqlagent.TableState, error) {
	rows, err := s.query(ctx, `SELECT engine FROM information_schema.tables WHERE table_schema = DATABASE() AND table_name = 'assent_v1_hold'`)
	state := sqlagent.TableUsable
	switch {
	case err != nil, len(rows) > 0 && rows[0][0] != "InnoDB":
		return sqlagent.TableUnusable, err
	case len(rows) == 0 && !create:
		state, err = sqlagent.TableCreatable, s.mayRun(ctx, createHolds)
	case len(rows) == 0:
		err = s.exec(ctx, createHolds)
	}
	if err == nil && state == sqlagent.TableUsable {
		err = s.mayRun(ctx, `INSERT INTO assent_v1_hold SELECT * FROM assent_v1_hold`, `UPDATE assent_v1_hold SET used_by = NULL`,
			`DELETE FROM assent_v1_hold`)
	}
	if err != nil {
		return sqlagent.TableUnusable, err
	}
	return state, nil
}
