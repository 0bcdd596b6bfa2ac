package pgtest

import (
	"context"
	"fmt"
	"testing"
	"time"
)

// Standby makes a server that follows this one, from a base backup, and starts it. It
// is called "standby" in synchronous_standby_names.
func (c *Cluster) Standby(t testing.TB) *Cluster {
	t.Helper()
	s, err := c.backup()
	return s.run(t, err)
}

func (c *Cluster) backup() (*Cluster, error) {
	s, err := place()
	if err != nil {
		return s, err
	}
	out, err := s.command("pg_basebackup", "--pgdata", s.data(), "--dbname", c.replication(), "--checkpoint", "fast", "--no-sync").CombinedOutput()
	if err != nil {
		return s, fmt.Errorf("pg_basebackup: %w\n%s", err, out)
	}
	return s, s.Follow(c)
}

// Follow makes this server, which must be down, a standby of another one: a new one, or
// the primary of before, shut down ahead of the other's promotion.
func (c *Cluster) Follow(primary *Cluster) error {
	if err := c.configure(append(c.own(), fmt.Sprintf("primary_conninfo = '%s application_name=standby'", primary.replication()))); err != nil {
		return err
	}
	return c.Provide("standby.signal", nil)
}

func (c *Cluster) replication() string {
	return fmt.Sprintf("host=127.0.0.1 port=%d user=postgres sslmode=disable", c.Port)
}

// WaitFor makes commits wait for the standby of that name, or for none if it is empty,
// and returns when they do. That a session shows the setting is not enough: sessions
// go by a flag that the checkpointer sets, which may be busy for seconds.
func (c *Cluster) WaitFor(ctx context.Context, standby string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := c.SQL(ctx, "postgres", "ALTER SYSTEM SET synchronous_standby_names = '"+standby+"'", "SELECT pg_reload_conf()"); err != nil {
		return err
	}
	// A new session has the setting only after every process was told to read it. The
	// checkpointer does so between two checkpoints at the latest.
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

// Promote makes a standby a primary, and returns when it takes writes.
func (c *Cluster) Promote(ctx context.Context) error {
	return c.SQL(ctx, "postgres", "DO $$ BEGIN IF NOT pg_promote() THEN RAISE 'not promoted in time'; END IF; END $$")
}
