//go:build integration

package sdksql_test

import (
	"database/sql"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/cleanup"
)

func (b *bank) cleanupFailure(service string) cleanup.Failure {
	b.t.Helper()
	var listing struct {
		Failure cleanup.Failure `json:"cleanup_failure"`
	}
	body := b.value(`SELECT assent_v1.in_doubt($1)::json ->> 'body'`, encode(map[string]string{"service": service}))
	if err := json.Unmarshal([]byte(body), &listing); err != nil {
		b.t.Fatal(err)
	}
	return listing.Failure
}

func failingCleanup(t *testing.T, b *bank) {
	b.exec(`CREATE ROLE janitor LOGIN`, `GRANT SELECT, INSERT, UPDATE ON ALL TABLES IN SCHEMA public TO janitor`)
	service, past := b.as("janitor"), time.Now().Add(-time.Hour)
	// callAndExpect sends a call that is due to delete the row of the previous one.
	callAndExpect := func(phase, failure string) {
		t.Helper()
		past = past.Add(time.Minute)
		c := newBranchAt(past.Add(time.Second), operation{}).with("one_phase", true).with("forgotten_below", idAt(past))
		want(t, service, c, phase, 200, "")
		got := service.cleanupFailure("bank")
		if (got.AgeMs > 0) != (failure != "") || !strings.Contains(got.Error, failure) || strings.Contains(got.Error, "secret") {
			t.Fatalf("%s: the listing has %+v, want %q", phase, got, failure)
		}
	}
	for table, phase := range map[string]string{"assent_outcome": "prepare", "assent_action": "do"} {
		callAndExpect(phase, "permission denied for table "+table)
		b.exec(`GRANT DELETE ON ` + table + ` TO janitor`)
		callAndExpect(phase, "")
	}

	blocker := b.begin(sql.LevelReadCommitted)
	if _, err := blocker.ExecContext(t.Context(), `SELECT FROM assent_outcome FOR SHARE`); err != nil {
		t.Fatal(err)
	}
	callAndExpect("prepare", "lock timeout")
	if err := blocker.Rollback(); err != nil {
		t.Fatal(err)
	}

	// Another error continues the failure, and a trigger's message may quote data.
	const backdate = `UPDATE assent_watermark SET forgotten = forgotten::jsonb || jsonb_build_object($1::text, 1) WHERE shards = -11 AND forgotten <> ''`
	b.value(backdate+` RETURNING forgotten`, "first_ms")
	b.exec(`CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'secret'; END $$`,
		`CREATE TRIGGER keep BEFORE DELETE ON assent_outcome FOR EACH ROW EXECUTE FUNCTION keep()`)
	callAndExpect("prepare", "P0001")
	if got := b.cleanupFailure("bank"); got.AgeMs < time.Hour.Milliseconds() {
		t.Errorf("the failure has started again: %+v", got)
	}
	if got := b.cleanupFailure("neighbor"); got.AgeMs != 0 {
		t.Errorf("another service reports %+v", got)
	}
	b.value(backdate+` RETURNING forgotten`, "last_ms")
	if got := b.cleanupFailure("bank"); got.AgeMs != 0 {
		t.Errorf("a shard without calls still reports %+v", got)
	}

	// A failure that cannot be recorded must not be silent.
	b.exec(`REVOKE UPDATE ON assent_watermark FROM janitor`)
	want(t, service, newBranch(operation{}).with("forgotten_below", idAt(past)), "rollback", 503, "")
}
