//go:build integration

package joint

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/cleanup"
	"github.com/assent-tx/assent/internal/protocol/joint"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestCleanUpOfMarks(t *testing.T) {
	t.Parallel()
	s := start(t)
	s.marksInterval = 100 * time.Millisecond
	a, b, c := s.postgreSQL(t, "a"), s.postgreSQL(t, "b"), s.postgreSQL(t, "c")
	my := s.mySQL(t, "my")
	for _, decider := range []*database{a, my} {
		t.Run(decider.Service, func(t *testing.T) {
			t.Run("a mark outlives its branches, whatever the pod's clock", func(t *testing.T) { s.marksOutliveBranches(t, decider, b, c) })
			t.Run("a slow mark is kept", func(t *testing.T) { s.slowMark(t, decider, b) })
			t.Run("other rows stay", func(t *testing.T) { s.otherRowsStay(t, decider, b) })
			t.Run("an agent that is down keeps only its own marks", func(t *testing.T) { s.agentDown(t, decider, b, c) })
		})
	}
	t.Run("the marks of probes go", func(t *testing.T) {
		for _, d := range []*database{a, b, my} {
			s.pod.Join(t, d.Service, d.DB)
			testkit.Await(t, "the probe's mark is deleted", func() bool { return d.marks(t, "scope = '"+d.ScopePrefix()+"'") == 0 })
		}
	})
	t.Run("a listing covers all clusters", func(t *testing.T) { s.listsAllClusters(t, a, b) })
	t.Run("a listing needs the primary and its standby", s.listingAwaitsStandby)
}

// marks counts the rows of the table of marks that meet a condition.
func (d *database) marks(t *testing.T, condition string) int {
	t.Helper()
	return d.count(t, d.marksTable()+" WHERE "+condition)
}

func (d *database) marksTable() string {
	if d.mySQL {
		return "assent_v1_decision"
	}
	return "assent_local.decision"
}

func (e *entry) hasMark(t *testing.T) bool {
	t.Helper()
	return e.databases[0].marks(t, "committed AND txn = '"+e.ID+"'") == 1
}

func (e *entry) awaitCleanUp(t *testing.T) {
	t.Helper()
	testkit.Await(t, "the mark is deleted", func() bool { return !e.hasMark(t) })
}

// completed returns an entry that its pod has committed everywhere.
func completed(t *testing.T, databases ...*database) *entry {
	t.Helper()
	e := abandoned(t, true, databases...)
	for _, b := range e.Branches {
		testkit.NoError(t, e.Finish(t.Context(), b, true))
	}
	return e
}

// awaitRound returns once a whole round of the clean-up has run after the call. The second mark shows that the round which
// has deleted the first is over.
func awaitRound(t *testing.T, decider, b *database) {
	t.Helper()
	for range 2 {
		completed(t, decider, b).awaitCleanUp(t)
	}
}

func (s *system) list(t *testing.T, d *database) (l rest.JointListing) {
	t.Helper()
	status, body := testkit.Send(t.Context(), t, http.MethodPost, s.URL+"/v1/joint-branches:list", `{"database":"`+d.Digest()+`"}`)
	if status != http.StatusOK || json.Unmarshal([]byte(body), &l) != nil || l.Service != d.Service {
		t.Fatalf("the listing of %s: %d %s", d.Service, status, body)
	}
	return l
}

func (s *system) marksOutliveBranches(t *testing.T, decider, b, c *database) {
	var entries []*entry
	for _, skew := range []time.Duration{-24 * time.Hour, 0, 24 * time.Hour} {
		e := newEntry(decider, b, c)
		e.ID = txnid.Floor(uint64(time.Now().Add(skew).UnixMilli())).String()
		e.begin(t, readCommitted)
		for _, branch := range e.Branches {
			testkit.NoError(t, e.Prepare(t.Context(), branch))
		}
		testkit.NoError(t, e.Decide(t.Context()))
		testkit.NoError(t, e.Finish(t.Context(), b.Database, true))
		entries = append(entries, e)
	}
	awaitRound(t, decider, b)
	s.recoverAll(t, c)
	for _, e := range entries {
		e.want(t, true)
		e.awaitCleanUp(t)
	}
}

// Listings that lack the branch precede its mark, and newer marks are deleted meanwhile.
func (s *system) slowMark(t *testing.T, decider, b *database) {
	e := begin(t, readCommitted, decider, b)
	awaitRound(t, decider, b)
	testkit.NoError(t, e.Prepare(t.Context(), b.Database))
	testkit.NoError(t, e.Exec(t.Context(), e.Decider, e.DecideStatement())) // which stays uncommitted on PostgreSQL
	awaitRound(t, decider, b)
	testkit.NoError(t, e.Exec(t.Context(), e.Decider, "COMMIT"))
	awaitRound(t, decider, b)
	s.recoverAll(t, b)
	e.want(t, true)
	e.awaitCleanUp(t)
}

func (s *system) otherRowsStay(t *testing.T, decider, b *database) {
	refused := abandoned(t, false, decider, b)
	s.recoverAll(t, b)
	withMessage, open := &stoppedPod{entry: prepared(t, decider, b)}, &stoppedPod{entry: begin(t, readCommitted, decider)}
	s.submit(t, withMessage)
	s.submit(t, open)
	testkit.NoError(t, open.Exec(t.Context(), open.Decider, open.marks...))
	testkit.NoError(t, withMessage.Decide(t.Context(), withMessage.marks...))
	testkit.NoError(t, withMessage.Finish(t.Context(), b.Database, true))
	neighbor := decider.Database.Database
	neighbor.Cluster = strings.Repeat("c", 32)
	insertMarks(t, decider, 1, 1, joint.Scope(neighbor))

	withMessage.awaitCleanUp(t)
	awaitRound(t, decider, b)
	for _, condition := range []string{
		"NOT committed AND txn = '" + refused.ID + "'", "txn = '" + withMessage.local + "'", "scope = '" + joint.Scope(neighbor) + "'",
	} {
		if decider.marks(t, condition) != 1 {
			t.Errorf("no row has %s", condition)
		}
	}
	s.wantLocalCommit(t, withMessage.local, true)
}

// insertMarks adds marks whose ids are from 1970, and precede those of the tests' commits.
func insertMarks(t *testing.T, d *database, firstMs, n uint64, scope string) {
	t.Helper()
	var rows []string
	for i := range n {
		rows = append(rows, fmt.Sprintf("('%s', TRUE, '%s')", txnid.Floor(firstMs+i), scope))
	}
	d.exec(t, "INSERT INTO "+d.marksTable()+" (txn, committed, scope) VALUES "+strings.Join(rows, ", "))
}

func (s *system) agentDown(t *testing.T, decider, b, down *database) {
	const many = 10_500 // more than a page of the scan
	down.agentPath.SetDown(true)
	defer down.agentPath.SetDown(false)
	kept, free := joint.Scope(decider.Database.Database, b.Database.Database, down.Database.Database), joint.Scope(decider.Database.Database, b.Database.Database)
	insertMarks(t, decider, 100_000, many, kept)
	insertMarks(t, decider, 200_000, many, free)
	failure := func() string { return cleanup.Of(decider.agent.Resource()).Error }

	testkit.Await(t, "the other marks are deleted", func() bool { return decider.marks(t, "scope = '"+free+"'") == 0 })
	testkit.Await(t, "the failure is reported", func() bool { return strings.Contains(failure(), "branches of "+down.Service+" cannot be listed") })
	if n := decider.marks(t, "scope = '"+kept+"'"); n != many {
		t.Errorf("%d of %d marks are kept", n, many)
	}
	down.agentPath.SetDown(false)
	testkit.Await(t, "the clean-up has caught up", func() bool { return decider.marks(t, "scope = '"+kept+"'") == 0 && failure() == "" })
}

func (s *system) listsAllClusters(t *testing.T, decider, b *database) {
	own, foreign := prepared(t, decider, b), newEntry(decider, b)
	foreign.Decider.Cluster = strings.Repeat("c", 32)
	testkit.NoError(t, foreign.begin(t, readCommitted).Prepare(t.Context(), b.Database))
	if l := s.list(t, b); !l.Complete || !slices.Equal(l.Transactions, slices.Sorted(slices.Values([]string{own.ID, foreign.ID}))) {
		t.Errorf("the listing is %+v, want %s and %s", l, own.ID, foreign.ID)
	}
	if l := s.list(t, decider); !l.Complete || len(l.Transactions) > 0 {
		t.Errorf("another database of the server lists %+v", l)
	}
	for _, e := range []*entry{own, foreign} {
		testkit.NoError(t, e.Finish(t.Context(), b.Database, false))
	}
}

func (s *system) listingAwaitsStandby(t *testing.T) {
	primary := pgtest.Start(t)
	d := s.attach(t, "replicated", address(primary.Port), "postgres", "")
	standby := primary.Standby(t)
	testkit.NoError(t, primary.WaitFor(t.Context(), "standby"))
	complete := func() bool { return s.list(t, d).Complete }
	testkit.Await(t, "the listing is complete", complete)

	standby.Stop()
	if complete() {
		t.Error("the listing has not waited for the standby")
	}
	testkit.NoError(t, standby.Restart())
	testkit.Await(t, "the listing is complete again", complete)

	d.agentPath.Redirect(address(standby.Port))
	primary.Stop()
	if complete() {
		t.Error("a standby has made the listing")
	}
}
