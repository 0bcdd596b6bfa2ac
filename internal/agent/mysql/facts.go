package mysql

import (
	"context"
	"errors"
	"time"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
	"github.com/assent-tx/assent/internal/agent/sqlagent/change"
)

const factKeyColumns = `
	service   VARBINARY(255) NOT NULL,
	txn       VARBINARY(36)  NOT NULL,
	operation INT            NOT NULL,
	part      INT            NOT NULL,`

// factColumns has the other columns of each table of sqlagent.FactTables.
var factColumns = map[string]string{
	change.MySQL.FactTable():     `row_key BLOB, numbers BLOB`,
	change.MySQL.IncidentTable(): `kind VARBINARY(32) NOT NULL, subject BLOB NOT NULL, found_at TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP`,
}

func (d *database) factTables(lockTimeout time.Duration) sqlagent.FactTables {
	holds := d.holdTable(lockTimeout)
	return sqlagent.FactTables{DB: d.db, Holds: holds, Usable: func(ctx context.Context, create bool) (usable bool, err error) {
		err = d.inspectSchema(ctx, lockTimeout, func(s *session) error {
			for table := range factColumns {
				if usable, err = s.canUseFactTable(ctx, table, create); !usable {
					return err
				}
			}
			return nil
		})
		if errors.Is(err, sqlagent.ErrUnchecked) {
			return false, err
		}
		return usable, nil // any other error is a missing privilege
	}}
}

func (s *session) canUseFactTable(ctx context.Context, table string, create bool) (bool, error) {
	rows, err := s.query(ctx, `SELECT engine FROM information_schema.tables WHERE table_schema = DATABASE() AND table_name = '`+table+`'`)
	switch {
	case err != nil, len(rows) == 0 && !create:
		return false, err
	case len(rows) == 0:
		definition := factKeyColumns + factColumns[table] + `, PRIMARY KEY (service, txn, operation, part)`
		if err := s.exec(ctx, `CREATE TABLE IF NOT EXISTS `+table+` (`+definition+`) ENGINE = InnoDB`); err != nil {
			return false, err
		}
	case rows[0][0] != "InnoDB":
		return false, nil
	}
	err = s.mayRun(ctx, `INSERT INTO `+table+` SELECT * FROM `+table, `DELETE FROM `+table)
	return err == nil, err
}

// mayRun prepares statements. That tests the privileges, including those of roles, which information_schema omits.
func (s *session) mayRun(ctx context.Context, texts ...string) error {
	for _, text := range texts {
		prepared, err := s.PrepareContext(ctx, text)
		if err == nil {
			err = prepared.Close()
		}
		if err != nil {
			return err
		}
	}
	return nil
}
