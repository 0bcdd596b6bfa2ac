//go:build integration

package own

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/assenttest"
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
		resp, err := http.Post(first.URL+"/v1/transactions:begin", "application/json", strings.NewReader(`{"idle_timeout":"10m"}`))
		check(t, err)
		defer resp.Body.Close()
		var open assent.Transaction
		check(t, json.NewDecoder(resp.Body).Decode(&open))
		check(t, first.Client.Join(t.Context(), http.Header{"Assent-Transaction": {open.ID}}, d, statements()))
	})
	t.Run("second", func(t *testing.T) {
		second := &fatalRecorder{TB: t}
		assenttest.Start(second).StartAgent("used-db", s.server.DSN("used"))
		wantError(t, second.err, "create a new database for each test")
	})
	check(t, s.server.SQL(t.Context(), "postgres", `DROP DATABASE used WITH (FORCE)`))
}
