package participant_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/discovery"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// The payloads of two versions of a service.
type (
	take           struct{ Count int }
	takeWithSpares struct {
		Count  int
		Spares int `json:",omitzero"`
	}
)

const (
	plainTake = `{"op":"take","count":3}`
	newTake   = `{"op":"take","count":3,"spares":2}`
	newGive   = `{"op":"give","count":3,"spares":2}`
)

// reservationOf returns an operation with the type P, whose Commit and Rollback append their payload to finished.
func reservationOf[P any](finished *[]string) participant.Operation {
	finish := func(_ context.Context, _ *sql.Tx, r participant.Request, _ take) error {
		*finished = append(*finished, string(r.Payload))
		return nil
	}
	return participant.Operation{}.WithCommit(finish).WithRollback(finish).
		WithPrepare(func(context.Context, *sql.Tx, participant.Request, P) (any, error) { return nil, nil })
}

// sendOperations posts the last payloads of a branch, whose first ones have been executed.
func sendOperations(t *testing.T, h http.Handler, tx, phase, onMisfit string, executed int, payloads ...string) {
	t.Helper()
	var all []json.RawMessage
	var sent []string
	for i, text := range payloads {
		if all = append(all, json.RawMessage(text)); i >= executed {
			sent = append(sent, `{"payload":`+text+`}`)
		}
	}
	offset := map[string]string{"execute": "first", "prepare": "executed"}[phase]
	r := testkit.LocalRequest(http.MethodPost, "/"+phase, strings.NewReader(fmt.Sprintf(
		`{"transaction":%q,"branch":1,"service":"ledger","cluster":%q,"phase":%q,"operations":[%s],"count":%d,%q:%d,"digest":%q}`,
		tx, cluster, phase, strings.Join(sent, ","), len(sent), offset, executed, participant.Digest(all))))
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set("Assent-On-Misfit", onMisfit)
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	if got := w.Body.String(); !strings.Contains(got, `"yes"`) && !strings.Contains(got, `"executed":true`) {
		t.Fatalf("%s: %d %s", phase, w.Code, got)
	}
}

func TestCommitAndRollbackWaitForTheFieldsThatTheirPrepareUsed(t *testing.T) {
	testFinishKeepsFields(t, openLedger(t, ledgerFile(t)), participant.SQLite(), sql.LevelSerializable)
}

func testFinishKeepsFields(t *testing.T, db *sql.DB, dialect participant.Dialect, level sql.IsolationLevel) {
	var finished []string
	version := func(take, give participant.Operation) http.Handler {
		return start(t, db, func(c *participant.Config) {
			withOperations(map[string]participant.Operation{"take": take, "give": give})(c)
			c.Dialect, c.Isolation = dialect, level
		}).Handler()
	}
	older, newer := reservationOf[take](&finished), reservationOf[takeWithSpares](&finished)
	raw := participant.Operation{Prepare: noWork, Commit: older.Commit, Rollback: older.Rollback}
	v1, v2 := version(older, older), version(newer, raw)

	for _, c := range []struct {
		name                 string
		preparer             http.Handler
		onExecute, onPrepare string
		executed             int
		payloads             []string
		waits                bool
	}{
		{name: "a new field", preparer: v2, onPrepare: "decline", payloads: []string{plainTake, newTake, plainTake}, waits: true},
		{
			name: "an executed new field", preparer: v2, onExecute: "refuse", onPrepare: "refuse", executed: 1,
			payloads: []string{newTake, plainTake}, waits: true,
		},
		{
			name: "a new field after an execute", preparer: v2, onExecute: "refuse", onPrepare: "refuse", executed: 1,
			payloads: []string{newGive, newTake}, waits: true,
		},
		{name: "a raw prepare", preparer: v2, onPrepare: "decline", payloads: []string{plainTake, newGive}},
		{name: "a field that the prepare dropped", preparer: v1, payloads: []string{newTake}},
		{name: "a field that an execute dropped", preparer: v1, onPrepare: "refuse", executed: 1, payloads: []string{newTake, plainTake}},
	} {
		for _, phase := range []string{"commit", "rollback"} {
			tx := newID()
			if c.executed > 0 {
				sendOperations(t, c.preparer, tx, "execute", c.onExecute, 0, c.payloads[:c.executed]...)
			}
			sendOperations(t, c.preparer, tx, "prepare", c.onPrepare, c.executed, c.payloads...)
			finished = nil
			body := fmt.Sprintf(`{"transaction":%q,"branch":1,"service":"ledger","cluster":%q,"phase":%q}`, tx, cluster, phase)
			w := post(t, v1, "/"+phase, body)
			if c.waits {
				if w.Header().Get("Connection") != "close" {
					t.Error("the retry would reach the same version behind a load balancer")
				}
				if w.Code != http.StatusInternalServerError || !strings.Contains(w.Body.String(), "take does not know 'spares'") || finished != nil {
					t.Errorf("%s: the old version's %s got %d %s, and ran for %q", c.name, phase, w.Code, w.Body, finished)
					continue
				}
				w = post(t, v2, "/"+phase, body)
			}
			if phase == "rollback" {
				slices.Reverse(finished)
			}
			if w.Code != http.StatusOK || !slices.Equal(finished, c.payloads) {
				t.Errorf("%s: the %s got %d %s, and ran for %q", c.name, phase, w.Code, w.Body, finished)
			}
		}
	}
}

func TestCheckPendingNamesPreparedBranches(t *testing.T) {
	coordinator := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/transactions" {
			fmt.Fprint(w, `{"transactions":[{"id":"t"}]}`)
			return
		}
		var branches []string
		for i, b := range [][2]string{
			{"prepared", plainTake + "," + newTake},
			{"rolling_back", newGive},
			{"committing", `{"op":"take"}`},
			{"prepared", plainTake},
			{"committed", newTake},
			{"read_only", newTake},
		} {
			branches = append(branches, fmt.Sprintf(`{"id":"%d","service":"shelf","state":%q,"payloads":[%s]}`, i+1, b[0], b[1]))
		}
		fmt.Fprintf(w, `{"state":"preparing","branches":[%s]}`, strings.Join(branches, ","))
	}))
	defer coordinator.Close()
	nodes := testkit.Value(discovery.New(discovery.Config{Endpoints: []string{coordinator.URL}, Static: true}))(t)
	defer nodes.Close()
	cfg := participant.Config{Service: "shelf", Operations: map[string]participant.Operation{"take": reservationOf[take](nil)}}
	got := testkit.Value(participant.CheckPending(t.Context(), nodes, cfg))(t)
	want := []string{"t/1: invalid payload: take does not know 'spares'", `t/2: unknown operation "give"`, "t/3: invalid payload: the commit of take requires 'Count'"}
	if !slices.EqualFunc(got, want, strings.HasPrefix) {
		t.Errorf("got %q, want %q", got, want)
	}
	cfg.Dialect = participant.PostgreSQLPrepared() // the database finishes the branches
	if got := testkit.Value(participant.CheckPending(t.Context(), nodes, cfg))(t); got != nil {
		t.Errorf("with prepared transactions, got %q", got)
	}
}
