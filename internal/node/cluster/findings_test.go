//go:build integration

package cluster_test

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/node/findings"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/metrictest"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// finds reports whether a node has a finding of a kind that contains a text.
func (m *machine) finds(kind findings.Kind, text string) bool {
	return slices.ContainsFunc(findings.NewCache(m).Get().Findings, func(f findings.Finding) bool {
		return f.Kind == kind && strings.Contains(fmt.Sprint(f), text)
	})
}

// gauge returns the highest value of a gauge among the nodes.
// exported returns how many findings of a kind the node's metrics have.
func (m *machine) exported(kind findings.Kind) float64 {
	return metrictest.ValueOrZero(m.t, m.registry, "assent_finding", `kind="`+string(kind)+`"`)
}

// This test takes ten seconds, because a shorter series of conflicts is only a burst.
func TestEveryNodeReportsConflictsUntilTransactionsSucceed(t *testing.T) {
	t.Parallel()
	w := newCalmWorld(t, 3)
	w.found("n1", "n2", "n3")
	var corrected atomic.Bool
	service := porttest.NewServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/prepare" || corrected.Load() {
			testkit.ServeAgreement(w, r)
		} else {
			fmt.Fprint(w, `{"vote":"no","retryable":true,"reason":"lock wait timeout"}`)
		}
	}))
	t.Cleanup(service.Close)
	at := w.members[0]
	spec := wire.ServiceSpec{Name: "a", PrepareURL: service.URL + "/prepare", CommitURL: service.URL + "/commit", RollbackURL: service.URL + "/rollback"}
	w.await("the service is registered", func() bool { _, err := at.PutService(t.Context(), spec); return err == nil })
	submit := func() { // a request that fails, as during a transfer of leadership, only delays the finding
		op := wire.Operation{Service: "a", Payload: []byte(`1`), Locks: []wire.DeclaredLock{{Key: "x"}}}
		_, _ = at.Submit(t.Context(), wire.Submission{ID: driver.NewID().String(), Operations: []wire.Operation{op}})
	}
	w.await("the gauge is 1", func() bool { submit(); return at.exported(findings.CallsConflicting) == 1 })
	for _, m := range w.members {
		w.await(m.name+" has the finding", func() bool { submit(); return m.finds(findings.CallsConflicting, "lock wait timeout") })
	}
	corrected.Store(true)
	w.await("the finding has cleared", func() bool {
		for range 10 {
			submit()
		}
		return !at.finds(findings.CallsConflicting, "") && at.exported(findings.CallsConflicting) == 0
	})
}
