//go:build integration

package mysql

import (
	"encoding/json"
	"testing"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// Concurrent calls share the analysis of a reservation's statement.
func TestBindingATimeLeavesTheAnalysisUnchanged(t *testing.T) {
	source := &sqlagent.Statement{SQL: "SELECT CAST(? AS DATETIME)", Args: []json.RawMessage{[]byte(`"2026-01-02T03:04:05Z"`)}}
	shared := testkit.Must(analyze(source.SQL))
	first := testkit.Must(shared.bind(source))
	testkit.Must(first.zoned.bind(t.Context(), nil)) // a cast needs no lookup
	if second := testkit.Must(shared.bind(source)); second.text != first.text {
		t.Errorf("the second call binds %s, and the first %s", second.text, first.text)
	}
}
