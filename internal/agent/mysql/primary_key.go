package mysql

import "context"

// A replica applies a row event to a table without a primary key by scanning the table. If the scan meets a row that
// another prepared branch has locked, the replica waits for an XA COMMIT that comes later in the same log, and
// replication stops.

// warnWithoutPrimaryKey logs a warning, once, about a replicated table that has no primary key and in which t changes
// existing rows. schema and table are t's names as literals.
func (c *engineCheck) warnWithoutPrimaryKey(ctx context.Context, s *session, t target, schema, table string) error {
	name := t.schema + "." + t.table
	if _, warned := c.keyless.Load(name); warned || t.events&(onUpdate|onDelete) == 0 {
		return nil
	}
	// PRI also marks a unique key of NOT NULL columns, which serves the same purpose.
	row, err := s.queryRow(ctx, `SELECT @@global.log_bin AND count(*) > 0 AND sum(column_key = 'PRI') = 0
		FROM information_schema.columns WHERE table_schema = `+schema+` AND table_name = `+table)
	if err != nil || row[0] != "1" {
		return err
	}
	if _, warned := c.keyless.LoadOrStore(name, true); !warned {
		c.log.Warn("a table has no primary key: a replica can stop at concurrent branches that change it; add one", "table", name)
	}
	return nil
}
