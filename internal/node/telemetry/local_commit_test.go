package telemetry_test

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestWaitForTheLocalCommitHasASpan(t *testing.T) {
	c, s := newCollector(t), newSite(t, 1)
	shop := httptest.NewServer(s)
	t.Cleanup(shop.Close)
	s.answers.Store("/check", answer{http.StatusOK, string(localcommit.Committed)})
	_, err := s.nodes[0].PutService(t.Context(), wire.ServiceSpec{
		Name: "shop", Identity: "abc", Actions: []wire.Action{{Name: localcommit.MySQLCheck, DoURL: shop.URL + "/check"}},
	})
	testkit.NoError(t, err)
	ready, err := s.nodes[0].Submit(t.Context(), wire.Submission{
		Operations: []wire.Operation{{Service: "bank", Payload: []byte("1")}}, Timeout: time.Minute, TraceParent: sampled,
		DecidedBy: &wire.DecidedBy{Service: "shop", IdleTimeout: 100 * time.Millisecond},
	})
	testkit.NoError(t, err)
	whole := c.span(clientSpan, "assent transaction", ready.ID, "committed")
	c.child(whole, "assent local commit")
	c.child(whole, "assent do", "shop", localcommit.MySQLCheck)
}
