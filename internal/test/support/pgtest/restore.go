package pgtest

import (
	"errors"
	"os"
	"testing"
)

// Backup takes a physical backup. The returned function restarts the server from it, on the same port.
func (c *Cluster) Backup(t testing.TB) (restore func()) {
	t.Helper()
	backup := c.server.Path("backup")
	command := c.command("pg_basebackup", "--pgdata", backup, "--dbname", c.replication(), "--checkpoint", "fast", "--no-sync")
	if out, err := command.CombinedOutput(); err != nil {
		t.Fatalf("pg_basebackup: %v\n%s", err, out)
	}
	return func() {
		t.Helper()
		c.Stop()
		if err := errors.Join(os.RemoveAll(c.data()), os.Rename(backup, c.data()), c.Restart()); err != nil {
			t.Fatalf("restore PostgreSQL: %v", err)
		}
	}
}
