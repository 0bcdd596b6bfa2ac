//go:build integration

package own

import (
	"encoding/json"
	"fmt"
	"net/http"
	"testing"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/assenttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// fatalRecorder records a fatal error instead of ending the test.
type fatalRecorder struct {
	testing.TB
	err error
}

func (r *fatalRecorder) Fatalf(format string, args ...any) { r.err = fmt.Errorf(format, args...) }

// A test's agent leaves nothing prepared, and the next test cannot reuse its database by mistake.
func (s *system) agentOfOneTest(t *testing.T) {
	t.Run("first", func(t *testing.T) {
		first := &system{Coordinator: assenttest.Start(t), server: s.server}
		d := first.startDatabase(t, "used", `SELECT 1`)
		_, body := testkit.Send(t.Context(), t, http.MethodPost, first.URL+"/v1/transactions:begin", `{"idle_timeout":"10m"}`)
		var open assent.Transaction
		testkit.NoError(t, json.Unmarshal([]byte(body), &open))
		testkit.NoError(t, first.Client.Join(t.Context(), http.Header{"Assent-Transaction": {open.ID}}, d, statements()))
	})
	t.Run("second", func(t *testing.T) {
		second := &fatalRecorder{TB: t}
		assenttest.Start(second).StartAgent("used-db", s.server.DSN("used"))
		wantError(t, second.err, "create a new database for each test")
	})
	testkit.NoError(t, s.server.SQL(t.Context(), "postgres", `DROP DATABASE used WITH (FORCE)`))
}
