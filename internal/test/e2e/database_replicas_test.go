//go:build deep

package e2e

import (
	"context"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/mysqltest"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/proxytest"
	"github.com/assent-tx/assent/internal/test/support/redistest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// replicatedDatabase is a primary that agents reach through a proxy, and that can get a standby.
type replicatedDatabase struct {
	agent, dsn string
	data       string // the primary's data directory

	crash, restart func()
	// replicate starts a standby, and returns its link to the primary. promote makes it the primary.
	replicate func(synchronous bool) (link *proxytest.Proxy, promote func())
	// These list the transfers in each state at the current primary. Redis has only the first.
	applied, reserved, prepared func() []string
	// query returns the rows of statements at the current primary. It is nil for Redis.
	query func(statements ...string) []string
}

const (
	transferTable    = "CREATE TABLE transfer (id varchar(36) PRIMARY KEY, held int NOT NULL)"
	appliedTransfers = "SELECT id FROM transfer WHERE held = 0"
	heldTransfers    = "SELECT id FROM transfer WHERE held = 1"
)

// queryRows returns the rows that the statements produce in one session.
func queryRows(ctx context.Context, t *testing.T, query func(context.Context, string, ...string) (string, error), database string, statements ...string) []string {
	t.Helper()
	out, err := query(ctx, database, statements...)
	testkit.NoError(t, err)
	return strings.FieldsFunc(out, func(r rune) bool { return r == '\n' })
}

func awaitText(ctx context.Context, t *testing.T, want string, get func() string) {
	t.Helper()
	testkit.EventuallyContext(ctx, t, func() error {
		if got := get(); !strings.Contains(got, want) {
			return fmt.Errorf("%q is missing from %q", want, got)
		}
		return nil
	})
}

func proxyPort(p *proxytest.Proxy) string {
	_, port, _ := net.SplitHostPort(p.Address)
	return port
}

func replicatedPostgreSQL(ctx context.Context, t *testing.T) *replicatedDatabase {
	return replicatedPostgreSQLWith(ctx, t)
}

func replicatedPostgreSQLWith(ctx context.Context, t *testing.T, settings ...string) *replicatedDatabase {
	rows := func(c *pgtest.Cluster, statements ...string) []string {
		return queryRows(ctx, t, c.Query, "postgres", statements...)
	}
	address := func(c *pgtest.Cluster) string { return fmt.Sprint("127.0.0.1:", c.Port) }
	primary := pgtest.Start(t, settings...)
	front := proxytest.New(t, address(primary))
	return &replicatedDatabase{
		agent: "postgres", dsn: "postgres://postgres@" + front.Address + "/postgres?sslmode=disable",
		data:  rows(primary, transferTable, "SHOW data_directory")[0],
		crash: primary.Stop, restart: func() { testkit.NoError(t, primary.Restart()) },
		query:    func(statements ...string) []string { return rows(primary, statements...) },
		applied:  func() []string { return rows(primary, appliedTransfers) },
		reserved: func() []string { return rows(primary, heldTransfers) },
		prepared: func() []string { return rows(primary, "SELECT gid FROM pg_prepared_xacts") },
		replicate: func(synchronous bool) (*proxytest.Proxy, func()) {
			standby, link := primary.Standby(t), proxytest.New(t, address(primary))
			rows(standby, "ALTER SYSTEM SET primary_conninfo = 'host=127.0.0.1 port="+proxyPort(link)+" user=postgres application_name=linked'")
			standby.Shutdown()
			testkit.NoError(t, standby.Restart())
			awaitText(ctx, t, "linked|streaming", func() string {
				return fmt.Sprint(rows(primary, "SELECT application_name, state FROM pg_stat_replication"))
			})
			if synchronous {
				testkit.NoError(t, primary.WaitFor(ctx, "linked"))
			}
			return link, func() {
				primary = standby
				front.Redirect(address(standby)) // the agents see it while it is still read-only
				testkit.NoError(t, standby.Promote(ctx))
			}
		},
	}
}

func replicatedMySQL(ctx context.Context, t *testing.T) *replicatedDatabase {
	rows := func(s *mysqltest.Server, statements ...string) []string {
		return queryRows(ctx, t, s.Query, "", statements...)
	}
	options := mysqltest.Options{Binlog: true, Flags: []string{"--binlog-format=ROW", "--relay-log=relay"}}
	primary := mysqltest.Start(t, options)
	front := proxytest.New(t, primary.Address)
	return &replicatedDatabase{
		agent: "mysql", dsn: "root@tcp(" + front.Address + ")/bank",
		data:  filepath.Clean(rows(primary, "CREATE DATABASE bank", "USE bank", transferTable, "SELECT @@datadir")[0]),
		crash: primary.Kill, restart: func() { testkit.NoError(t, primary.Restart()) },
		query: func(statements ...string) []string {
			return rows(primary, append([]string{"USE bank"}, statements...)...)
		},
		applied:  func() []string { return rows(primary, "USE bank", appliedTransfers) },
		reserved: func() []string { return rows(primary, "USE bank", heldTransfers) },
		prepared: func() []string { return rows(primary, "XA RECOVER") },
		replicate: func(synchronous bool) (*proxytest.Proxy, func()) {
			replica, link := mysqltest.Start(t, options), proxytest.New(t, primary.Address)
			names := strings.NewReplacer()
			if primary.MariaDB {
				names = strings.NewReplacer("REPLICATION SOURCE", "MASTER", "SOURCE", "MASTER", "source", "master", "replica", "slave")
			} else {
				rows(primary, "INSTALL PLUGIN rpl_semi_sync_source SONAME 'semisync_source.so'")
				rows(replica, "INSTALL PLUGIN rpl_semi_sync_replica SONAME 'semisync_replica.so'")
			}
			if synchronous {
				rows(primary, names.Replace("SET GLOBAL rpl_semi_sync_source_wait_point = 'AFTER_SYNC', GLOBAL rpl_semi_sync_source_timeout = 3600000, GLOBAL rpl_semi_sync_source_enabled = 1"))
				rows(replica, names.Replace("SET GLOBAL rpl_semi_sync_replica_enabled = 1"))
			}
			follow := "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_USER = 'root', SOURCE_LOG_FILE = 'binlog.000001', SOURCE_LOG_POS = 4, SOURCE_PORT = "
			rows(replica, "SET GLOBAL read_only = 1", names.Replace(follow)+proxyPort(link), "START REPLICA")
			awaitText(ctx, t, "bank", func() string { return fmt.Sprint(rows(replica, "SHOW DATABASES", "SHOW REPLICA STATUS")) })
			return link, func() {
				primary = replica
				front.Redirect(replica.Address)
				rows(replica, "STOP REPLICA IO_THREAD")
				awaitText(ctx, t, "has read all relay log", func() string { return fmt.Sprint(rows(replica, "SHOW REPLICA STATUS")) })
				rows(replica, "STOP REPLICA", "RESET REPLICA ALL", "SET GLOBAL read_only = 0")
			}
		},
	}
}

// replicatedRedis has no synchronous replication.
func replicatedRedis(ctx context.Context, t *testing.T) *replicatedDatabase {
	primary := redistest.Start(t, redistest.Options{Args: []string{"--repl-diskless-sync-delay", "0"}})
	front := proxytest.New(t, primary.Address)
	return &replicatedDatabase{
		agent: "redis", dsn: "redis://" + front.Address + "/0", data: primary.Dir(),
		crash: primary.Kill, restart: func() { testkit.NoError(t, primary.Restart()) },
		applied: func() []string {
			ids, err := primary.Client(t, 0).Keys(ctx, "????????-????-????-????-????????????").Result()
			testkit.NoError(t, err)
			return ids
		},
		replicate: func(bool) (*proxytest.Proxy, func()) {
			link := proxytest.New(t, primary.Address)
			replica := redistest.Start(t, redistest.Options{Args: []string{"--replicaof", "127.0.0.1", proxyPort(link)}})
			client := replica.Client(t, 0)
			awaitText(ctx, t, "master_link_status:up", func() string { return client.Info(ctx, "replication").Val() })
			return link, func() {
				primary = replica
				front.Redirect(replica.Address)
				testkit.NoError(t, client.Do(ctx, "REPLICAOF", "NO", "ONE").Err())
			}
		},
	}
}
