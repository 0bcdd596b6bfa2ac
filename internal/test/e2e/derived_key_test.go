//go:build deep

package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

// derivesKeys selects the last release that derived a key from the Idempotency-Key header.
func (r *release) derivesKeys() bool { return r.commit == "9383e7b8" }

func TestHeaderPaysOnceAcrossADirectUpgrade(t *testing.T) {
	eachRelease(t, (*release).derivesKeys, func(t *testing.T, r *release) {
		const headers = 16
		old := must(t, r.assent) // before the operator's time starts
		o := newOperator(t)
		// With four nodes and three voters, some node has no replica of some shard.
		c, err := serveproc.NewPlainCluster(old, t.TempDir(), 4, "--shards", "2")
		testkit.NoError(t, err)
		t.Cleanup(c.Close)
		testkit.NoError(t, c.Start(o.ctx))
		service := httptest.NewServer(http.HandlerFunc(testkit.ServeAgreement))
		t.Cleanup(service.Close)
		putService(o.ctx, t, c.Nodes[0], "cards", service.URL)
		pay := func(n *serveproc.Process, header string) (paid rest.Transaction) {
			testkit.EventuallyContext(o.ctx, t, func() error {
				status, body := testkit.Request{
					Method: http.MethodPost, URL: n.URL + "/v1/transactions", Header: http.Header{rest.IdempotencyHeader: {header}},
					Body: `{"wait":"completed","operations":[{"service":"cards","payload":30}]}`,
				}.Send(o.ctx, t)
				if status != http.StatusOK {
					return fmt.Errorf("%s at %s: status %d, %s", header, n.Name, status, body)
				}
				return json.Unmarshal([]byte(body), &paid)
			})
			return paid
		}
		first := map[string]string{}
		for i := range headers {
			header := fmt.Sprint("order/", i)
			first[header] = pay(c.Nodes[0], header).ID
		}

		for _, n := range c.Nodes {
			n.Kill()
			n.Use(o.binary)
		}
		testkit.NoError(t, c.Start(o.ctx))
		for _, n := range c.Nodes {
			for i := range headers { // a free key must not end the lookups at its shard
				pay(n, fmt.Sprint(n.Name, "/", i))
			}
			for header, id := range first {
				if got := pay(n, header); got.ID != id {
					t.Errorf("%s at %s has paid again as %s, after %s", header, n.Name, got.ID, id)
				}
			}
		}
	})
}
