//go:build integration

package console_test

import (
	"encoding/hex"
	"log/slog"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/replog"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// restorePaused replaces the world's only node with one that is restored from its backup, and paused.
func (w *world) restorePaused() {
	ctx := w.t.Context()
	backup, err := w.Backup(ctx, true)
	testkit.NoError(w.t, err)
	var part []byte
	testkit.NoError(w.t, backup.Part(ctx, 0, func(piece []byte) error { part = append(part, piece...); return nil }))
	backup.Release()
	testkit.NoError(w.t, w.Close())

	change := txn.RestoreOptions{Incarnation: 2, ExpireMs: uint64(time.Now().UnixMilli()), Pause: true}
	_, err = hex.Decode(change.Cluster[:], []byte(backup.Cluster))
	testkit.NoError(w.t, err)
	cfg := w.config
	cfg.Data = w.t.TempDir()
	st, err := txn.Restore(0, 1, part)
	testkit.NoError(w.t, err)
	states, err := txn.PlanRestore([]*txn.State{st}, change)
	testkit.NoError(w.t, err)
	_, err = replog.Restore(cfg.Data, cfg.Name, replog.RestoreConfig{
		Cluster: backup.Cluster, Incarnation: 2, Shards: 1, Term: 1 << 20, Logger: slog.New(slog.DiscardHandler),
		Snapshot: func(uint32) (uint64, replog.Contents, error) {
			return states[0].Applied(), states[0].Capture().Write, nil
		},
	})
	testkit.NoError(w.t, err)
	w.nodes = nil
	testkit.NoError(w.t, w.addNode(cfg).Open(ctx))
	w.awaitReady()
}

func TestHeldClusterIsReleasedAndRestoredTransactionsAreResolved(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.service("mail")
	pay := w.service("pay")
	pay.answer("do", 503, "")
	plain, mailing := w.submit("preparing", step("pay")), w.submit("preparing", step("pay"), message("mail"))
	w.restorePaused()
	pay.answer("do", 200, `{}`)
	w.reachFindings(`kind="cluster_held"`, 1)

	b := newTab(t)
	b.arrive(w.console, "The cluster is paused after a restore", "2 transactions were undecided in the backup")
	b.inspect("held")
	if ways := b.text("#restored- .ways"); !regexp.MustCompile(`assent recovery list.*Resolve all`).MatchString(ways) {
		t.Errorf("the remedies do not begin with the recovery list: %s", ways)
	}
	b.use("Resolve all")
	b.see("2 restored transactions have not ended yet")
	b.use("Go back")
	b.use("Release")
	b.see("2 restored transactions may have ended differently")
	b.inspect("release")
	b.confirm("old one is off")
	b.see("The cluster is released")
	w.wantAudit("release", "", "old one is off")
	w.reach(plain, "committed")
	w.reach(mailing, "committed")
	w.reachFindings(`kind="cluster_held"`, 0)
	w.reachFindings(`kind="restored"`, 1)

	b.arrive(w.console+"transaction?id="+mailing, "Committed, but the old cluster may have ended it differently", "Held")
	b.inspect("restored")
	b.arrive(w.console+"resolve?service=pay", "There are no open hazards here")
	b.open(w.console)
	b.use("Resolve all")
	b.see("Resolve 2 transactions", "First run assent recovery list", "2 were undecided in the backup", "1 has held after-commit actions")
	b.inspect("resolve-restored")
	b.click("Run them")
	b.confirm("compared")
	b.see("You resolved 2 transactions", "Nothing needs attention")
	w.reachBranch(mailing, 2, "done")
	w.reachFindings(`kind="restored"`, 0)
}

func TestOrphanIsShownAndSweptAgain(t *testing.T) {
	t.Parallel()
	const id = "01a20917-6642-7b1d-9424-f813609991db"
	w := newWorld(t, 1)
	bank := w.service("bank")
	bank.answer("in-doubt", 200, `{"branches":[{"transaction":"`+id+`","branch":1,"age_ms":86400000,"cluster":"`+strings.Repeat("ab", 16)+`"}]}`)
	s, err := w.Service(t.Context(), "bank")
	testkit.NoError(t, err)
	s.InDoubtURL = bank.URL + "/in-doubt"
	_, err = w.PutService(t.Context(), s.ServiceSpec)
	testkit.NoError(t, err)
	_, err = w.Wake(t.Context(), "bank")
	testkit.NoError(t, err)
	w.reachFindings(`kind="orphan"`, 1)

	b := newTab(t)
	b.arrive(w.console, "bank holds 1 prepared branch that Assent cannot finish", id+"/1 was prepared by another cluster")
	b.inspect("orphan")
	bank.answer("in-doubt", 200, `{"branches":[]}`)
	b.use("Sweep now")
	w.reachFindings(`kind="orphan"`, 0)

	moved := porttest.NewServer(t, http.NotFoundHandler())
	defer moved.Close()
	b.open(w.console + "address?service=bank")
	b.fill(bank.URL, `"`+moved.URL+`"`)
	b.confirm("moved")
	if s, err := w.Service(t.Context(), "bank"); err != nil || s.InDoubtURL != moved.URL+"/in-doubt" {
		t.Errorf("the listing has not moved: %q, %v", s.InDoubtURL, err)
	}
}
