//go:build integration

package sdksql_test

import (
	"testing"

	sdksql "github.com/assent-tx/assent/sdk/sql"
)

// A code is stored with its refusal, once the functions' owner has installed the third revision.
func refusalCodes(t *testing.T, b *bank) {
	b.exec(`DROP FUNCTION assent_v1.respond_refused`, sdksql.PostgreSQL)
	for _, phase := range []string{"prepare", "do"} {
		status := map[string]int{"prepare": 200, "do": 422}[phase]
		coded, invalid := newBranch(operation{Refuse: true}), newBranch(operation{Refuse: true})
		b.code = "insufficient"
		want(t, b, coded, phase, status, `"code": "insufficient"`)
		b.code = "not valid"
		want(t, b, coded, phase, status, `"code": "insufficient"`)
		want(t, b, invalid, phase, status, "insufficient funds")
	}
	b.wantValue("1", `SELECT count(results) FROM assent_outcome`)
	b.wantValue("1", `SELECT count(results) FROM assent_action`)
}
