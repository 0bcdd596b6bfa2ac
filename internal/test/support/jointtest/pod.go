// Package jointtest plays an application that makes joint commits, with the bare statements of sdk/sql/README.md. A test
// takes each step itself, so it can stop anywhere.
package jointtest

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/stdlib"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/protocol/joint"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// Pod is an application. It has no state besides its cluster.
type Pod struct{ URL, Cluster string }

// NewPod returns a pod that uses the node at url.
func NewPod(t testing.TB, url string) Pod {
	t.Helper()
	var info struct{ Cluster string }
	testkit.NoError(t, json.Unmarshal([]byte(testkit.Get(t, url+"/v1/cluster")), &info))
	return Pod{URL: url, Cluster: info.Cluster}
}

// Database is a database that a pod has probed. A DB for PostgreSQL must use pgx.
type Database struct {
	joint.Database
	DB        *sql.DB
	Qualifier string // set if it is a MySQL database that prepares
}

func (d Database) isPostgreSQL() bool {
	_, ok := d.DB.Driver().(*stdlib.Driver)
	return ok
}

// Check is the response to a check.
type Check struct {
	Ruling      localcommit.Ruling
	Cause       joint.Cause
	Explanation string
}

// Check runs the check of a joint commit, or with probe that of a probe's mark.
func (p Pod) Check(ctx context.Context, decider Database, id string, probe bool) (check Check, err error) {
	xa := ""
	if probe && decider.Qualifier != "" {
		xa = `,"xa":true`
	}
	status, body, err := testkit.Request{
		Method: http.MethodPost, URL: p.URL + "/v1/transactions/" + id + "/check",
		Body: fmt.Sprintf(`{"decided_by":%q,"identity":%q,"probe":%t%s}`, decider.Service, decider.Identity, probe, xa),
	}.Do(ctx)
	if err != nil {
		return check, err
	}
	if status != http.StatusOK {
		return check, fmt.Errorf("status %d: %s", status, body)
	}
	return check, json.Unmarshal([]byte(body), &check)
}

// Probe commits the mark of a probe, and runs its check.
func (p Pod) Probe(ctx context.Context, service string, db *sql.DB) (Database, Check, error) {
	return p.probe(ctx, Database{Cluster: p.Cluster, Service: service, DB: db})
}

// ProbeXA is like Probe, for a MySQL database that prepares.
func (p Pod) ProbeXA(ctx context.Context, service string, db *sql.DB) (Database, Check, error) {
	d := Database{Cluster: p.Cluster, Service: service, DB: db}
	if err := db.QueryRowContext(ctx, `CALL assent_v1_probe_xa('`+p.Cluster+`')`).Scan(&d.Qualifier); err != nil {
		return d, Check{}, err
	}
	return p.probe(ctx, d)
}

func (p Pod) probe(ctx context.Context, d Database) (Database, Check, error) {
	id := assent.NewID()
	statement := `CALL assent_v1_probe_joint('%s', '%s', '%s')`
	if d.isPostgreSQL() {
		statement = `SELECT * FROM assent_v1.probe_joint('%s', '%s', '%s', true)`
	}
	var digest string
	if err := d.DB.QueryRowContext(ctx, fmt.Sprintf(statement, id, p.Cluster, d.Service)).Scan(&d.Identity, &digest); err != nil {
		return d, Check{}, err
	}
	if digest != d.Digest() {
		return d, Check{}, fmt.Errorf("the database has the digest %s, but package joint computes %s", digest, d.Digest())
	}
	check, err := p.Check(ctx, d, id, true)
	return d, check, err
}

// Join repeats the probe of a database until it passes.
func (p Pod) Join(t testing.TB, service string, db *sql.DB) Database {
	t.Helper()
	return join(t, service, db, p.Probe)
}

// JoinXA is like Join, for a MySQL database that prepares.
func (p Pod) JoinXA(t testing.TB, service string, db *sql.DB) Database {
	t.Helper()
	return join(t, service, db, p.ProbeXA)
}

func join(t testing.TB, service string, db *sql.DB, probe func(context.Context, string, *sql.DB) (Database, Check, error)) (d Database) {
	t.Helper()
	testkit.Eventually(t, func() (err error) {
		var check Check
		if d, check, err = probe(t.Context(), service, db); err == nil && check.Ruling != localcommit.MustCommit {
			return fmt.Errorf("the probe of %s: %+v", service, check)
		}
		return err
	})
	return d
}

// Commit is one attempt at a joint commit.
type Commit struct {
	ID       string
	Decider  Database
	Branches []Database

	conns map[Database]*sql.Conn
	xids  map[Database]string
}

// New returns a commit that has not begun. An XID is fixed by Begin, so a test must change the fields before that.
func New(decider Database, branches ...Database) *Commit {
	return &Commit{ID: assent.NewID(), Decider: decider, Branches: branches, conns: map[Database]*sql.Conn{}, xids: map[Database]string{}}
}

// Begin opens a transaction in each database, and runs work in it. level is an isolation level, as in "READ COMMITTED".
// The pod dies at the latest when the test ends.
func (c *Commit) Begin(t testing.TB, level, work string) *Commit {
	t.Helper()
	t.Cleanup(c.Die)
	for _, d := range append([]Database{c.Decider}, c.Branches...) {
		c.conns[d] = testkit.Value(d.DB.Conn(t.Context()))(t)
		statements := []string{"BEGIN ISOLATION LEVEL " + level, work}
		if !d.isPostgreSQL() {
			start := "SAVEPOINT assent_begun"
			if d != c.Decider {
				start = "XA START " + c.XID(d).Literal()
			}
			statements = []string{"SET TRANSACTION ISOLATION LEVEL " + level, "SET autocommit = 0", start, work}
		}
		testkit.NoError(t, c.Exec(t.Context(), d, statements...))
	}
	return c
}

// Exec runs statements on the commit's connection to d.
func (c *Commit) Exec(ctx context.Context, d Database, statements ...string) error {
	for _, statement := range statements {
		if _, err := c.conns[d].ExecContext(ctx, statement); err != nil {
			return err
		}
	}
	return nil
}

// Name returns the name under which b prepares.
func (c *Commit) Name(b Database) joint.Name {
	return joint.Name{Decider: c.Decider.Database, ID: c.ID, Branch: b.Digest()}
}

// XID is like Name, for MySQL.
func (c *Commit) XID(b Database) joint.XID {
	name := joint.Name{Decider: joint.Database{Cluster: c.Decider.Cluster}, DeciderDigest: c.Decider.Digest(), ID: c.ID, Branch: b.Digest()}
	return joint.XID{Name: name, Qualifier: b.Qualifier}
}

// Prepare runs the guard at b, and prepares.
func (c *Commit) Prepare(ctx context.Context, b Database) error {
	if xid := c.XID(b).Literal(); !b.isPostgreSQL() {
		return c.Exec(ctx, b, fmt.Sprintf(`CALL assent_v1_guard_xa('%s', '%s')`, b.Cluster, b.Qualifier), "XA END "+xid, "XA PREPARE "+xid)
	}
	script := fmt.Sprintf(`SELECT assent_v1.prepare_joint('%s', '%s', '%s'); PREPARE TRANSACTION '%s'`,
		b.Cluster, b.Service, b.Identity, c.Name(b))
	return c.conns[b].Raw(func(conn any) error {
		results, err := conn.(*stdlib.Conn).Conn().PgConn().Exec(ctx, script).ReadAll()
		if err == nil {
			c.xids[b] = string(results[0].Rows[0][0])
		}
		return err
	})
}

// DecideStatement returns the statement with the guard and the mark. On PostgreSQL, it leaves the transaction open.
func (c *Commit) DecideStatement() string {
	statement := `CALL assent_v1_decide_joint('%s', '%s', '%s', '%s')`
	if c.Decider.isPostgreSQL() {
		statement = `SELECT assent_v1.decide_joint('%s', '%s', '%s', '%s')`
	}
	var branches []joint.Database
	for _, b := range c.Branches {
		branches = append(branches, b.Database)
	}
	return fmt.Sprintf(statement, c.ID, c.Decider.Cluster, c.Decider.Identity, joint.Scope(c.Decider.Database, branches...))
}

// Decide commits the decider's transaction with the mark, and with the marks of local commits that carry messages.
func (c *Commit) Decide(ctx context.Context, otherMarks ...string) error {
	if c.Decider.isPostgreSQL() {
		return c.Exec(ctx, c.Decider, strings.Join(append(append([]string{c.DecideStatement()}, otherMarks...), "COMMIT"), "; "))
	}
	var statements []string
	for _, mark := range otherMarks {
		statements = append(statements, mark, "SAVEPOINT assent_begun")
	}
	return c.Exec(ctx, c.Decider, append(statements, c.DecideStatement())...)
}

// Finish commits the branch at b, or rolls it back.
func (c *Commit) Finish(ctx context.Context, b Database, commit bool) error {
	verb := "ROLLBACK"
	if commit {
		verb = "COMMIT"
	}
	statement := fmt.Sprintf(`%s PREPARED '%s'`, verb, c.Name(b))
	if !b.isPostgreSQL() {
		statement = "XA " + verb + " " + c.XID(b).Literal()
	}
	_, err := b.DB.ExecContext(ctx, statement)
	return err
}

// Status returns how the branch at b has ended: "committed", "aborted" or "in progress". Only PostgreSQL can tell.
func (c *Commit) Status(ctx context.Context, b Database) (status string, err error) {
	err = b.DB.QueryRowContext(ctx, `SELECT pg_xact_status('`+c.xids[b]+`'::xid8)`).Scan(&status)
	return status, err
}

// Die closes the commit's connections.
func (c *Commit) Die() {
	for _, conn := range c.conns {
		_ = conn.Raw(func(any) error { return driver.ErrBadConn }) // which is how to keep a connection out of its pool
	}
}
