package pgtest

import (
	"context"
	"fmt"
	"testing"
	"time"
)

// Standby creates a standby of this server from a base backup, and starts it. Its name for
// synchronous_standby_names is "standby".
func (c *Cluster) Standby(t testing.TB) *Cluster {
	t.Helper()
	s, err := c.backup()
	return s.run(t, err)
}

func (c *Cluster) backup() (*Cluster, error) {
	s, err := allocate()
	if err != nil {
		return s, err
	}
	s.server.Init = nil // the backup is its data directory
	out, err := s.command("pg_basebackup", "--pgdata", s.data(), "--dbname", c.replication(), "--checkpoint",
		"fast", "--no-sync").CombinedOutput()
	if err != nil {
		return s, fmt.Errorf("pg_basebackup: %w\n%s", err, out)
	}
	return s, s.Follow(c)
}

// Follow configures this server, which must be stopped, as a standby of primary. This server is either
// new, or a former primary that was shut down before primary was promoted.
func (c *Cluster) Follow(primary *Cluster) error {
	if err := c.configure([]string{fmt.Sprintf("primary_conninfo = '%s application_name=standby'", primary.replication())}); err != nil {
		return err
	}
	return c.Provide("standby.signal", nil)
}

func (c *Cluster) replication() string {
	return fmt.Sprintf("host=127.0.0.1 port=%d user=postgres sslmode=disable", c.Port)
}

// WaitFor makes commits wait for the named standby, or for none if the name is empty. It returns once
// the setting is in effect. Seeing the setting in a session is not enough: sessions rely on a flag that
// the checkpointer sets, and the checkpointer may be busy for seconds.
func (c *Cluster) WaitFor(ctx context.Context, standby string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := c.SQL(ctx, "postgres", "ALTER SYSTEM SET synchronous_standby_names = '"+standby+"'", "SELECT pg_reload_conf()"); err != nil {
		return err
	}
	// A new session sees the setting only after every process has been signaled to reload it. The
	// checkpointer reloads it between two checkpoints at the latest.
	for {
		got, err := c.Query(ctx, "postgres", "SHOW synchronous_standby_names")
		if err != nil {
			return err
		}
		if got == standby {
			return c.SQL(ctx, "postgres", "CHECKPOINT", "CHECKPOINT")
		}
	}
}

// Promote promotes a standby to primary, and returns when it accepts writes.
func (c *Cluster) Promote(ctx context.Context) error {
	return c.SQL(ctx, "postgres", "DO $$ BEGIN IF NOT pg_promote() THEN RAISE 'not promoted in time'; END IF; END $$")
}
