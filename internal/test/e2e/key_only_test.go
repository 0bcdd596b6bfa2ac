//go:build integration

package e2e

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

// keyOnlyListener makes local commits that have an idempotency key and no operations. Each inserts a row with its key,
// and no constraint rejects a second such row.
type keyOnlyListener struct {
	t       *testing.T
	cluster *serveproc.Cluster // of one shard
	client  *assent.Client
	server  *pgtest.Cluster
	db      *sql.DB
}

func newKeyOnlyListener(ctx context.Context, t *testing.T, c *serveproc.Cluster) *keyOnlyListener {
	l := &keyOnlyListener{t: t, cluster: c, server: pgtest.Start(t)}
	testkit.NoError(t, l.server.SQL(ctx, "postgres", "CREATE TABLE received (key text)"))
	l.db = testkit.Value(sql.Open("pgx", l.server.DSN("postgres")))(t)
	t.Cleanup(func() { l.db.Close() })
	l.client = testkit.Value(assent.New(assent.Config{Endpoints: c.URLs()}))(t)
	t.Cleanup(l.client.Close)
	startDeclaredAgent(t, t.TempDir(), "postgres", "shop", l.server.DSN("postgres"), "operations: {}", strings.Join(c.URLs(), ","))
	registered(ctx, t, c.Nodes[0], []string{"shop"})
	return l
}

// receive returns nil if the delivery has committed or is a duplicate.
func (l *keyOnlyListener) receive(ctx context.Context, key string) error {
	tx, err := l.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	if _, err := tx.ExecContext(ctx, "INSERT INTO received VALUES ($1)", key); err != nil {
		return errors.Join(err, tx.Rollback())
	}
	_, err = l.client.Commit(ctx, assent.Local("shop", tx), assent.Submission{IdempotencyKey: &key})
	if errors.As(err, new(*assent.ReplayedError)) {
		return nil
	}
	return err
}

// hold returns an open database transaction that has run its mark. Its client sends no further request.
func (l *keyOnlyListener) hold(ctx context.Context, key string, idle time.Duration) (id string, tx *sql.Tx) {
	t := l.t
	t.Helper()
	_, body := testkit.Send(ctx, t, http.MethodPost, testkit.Value(l.cluster.AwaitLeader(ctx, 0, nil))(t).URL+"/v1/transactions",
		fmt.Sprintf(`{"decided_by":{"service":"shop"},"idempotency_key":%q,"timeout":"5m","idle_timeout":%q}`, key, idle))
	var response struct {
		ID   string
		Mark struct{ SQL string }
	}
	if err := json.Unmarshal([]byte(body), &response); err != nil || response.Mark.SQL == "" {
		t.Fatalf("no mark for %s: %s", key, body)
	}
	tx = testkit.Value(l.db.BeginTx(ctx, nil))(t)
	testkit.Value(tx.ExecContext(ctx, "INSERT INTO received VALUES ($1)", key))(t)
	testkit.Value(tx.ExecContext(ctx, response.Mark.SQL))(t)
	return response.ID, tx
}

// wantOnce delivers a message again, and checks that it has been written exactly once.
func (l *keyOnlyListener) wantOnce(ctx context.Context, key string) {
	l.t.Helper()
	testkit.NoError(l.t, l.receive(ctx, key))
	expectRows(ctx, l.t, l.server, "postgres", "SELECT count(*) FROM received WHERE key = '"+key+"'", "1")
}

// failOver kills the leader while two clients have their marks. One then commits the key "kept", and the other rolls back
// the key "freed".
func (l *keyOnlyListener) failOver(ctx context.Context) (killed *serveproc.Process) {
	t := l.t
	keptID, kept := l.hold(ctx, "kept", time.Minute)
	freedID, freed := l.hold(ctx, "freed", time.Minute)
	killed = testkit.Value(l.cluster.AwaitLeader(ctx, 0, nil))(t)
	killed.Kill()
	leader := testkit.Value(l.cluster.AwaitLeader(ctx, 0, killed))(t)
	testkit.NoError(t, kept.Commit())
	testkit.NoError(t, freed.Rollback())
	for id, state := range map[string]string{keptID: "committed", freedID: "aborted"} {
		testkit.AwaitContext(ctx, t, id+" is "+state, func() bool {
			_, body := testkit.Send(ctx, t, http.MethodPost, leader.URL+"/v1/transactions/"+id+"/commit", `{"wait":"completed"}`)
			return strings.Contains(body, `"state":"`+state+`"`)
		})
	}
	return killed
}

func TestLocalCommitWithOnlyAKeyWritesOnce(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1) // which may have to build the binary first
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	c.start(ctx)
	l := newKeyOnlyListener(ctx, t, c.Cluster)

	var deliveries errgroup.Group
	for range 8 {
		deliveries.Go(func() error { return l.receive(ctx, "concurrent") })
	}
	testkit.NoError(t, deliveries.Wait())
	l.wantOnce(ctx, "concurrent")

	_, body := testkit.Send(ctx, t, http.MethodPost, c.Nodes[0].URL+"/v1/transactions",
		`{"decided_by":{"service":"shop"},"idempotency_key":"concurrent","operations":[{"service":"shop","action":"a","payload":1}]}`)
	if !strings.Contains(body, "IDEMPOTENCY_KEY_CONFLICT") {
		t.Errorf("the same key with an operation: %s", body)
	}

	for key, end := range map[string]func(*sql.Tx) error{"died after": (*sql.Tx).Commit, "died before": (*sql.Tx).Rollback} {
		_, tx := l.hold(ctx, key, 2*time.Second)
		testkit.NoError(t, end(tx))
		l.wantOnce(ctx, key)
	}

	killed := l.failOver(ctx)
	for _, key := range []string{"concurrent", "kept", "freed"} {
		l.wantOnce(ctx, key)
	}
	testkit.NoError(t, killed.Start(ctx, hashChecks))
	c.quiet(ctx)
}
