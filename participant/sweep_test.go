package participant_test

import (
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/discovery"
	"github.com/assent-tx/assent/participant"
)

type listing struct {
	Service, Identity string
	Branches          []participant.InDoubt
}

func list(t *testing.T, h http.Handler) (page listing, text string) {
	t.Helper()
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/in-doubt", nil))
	if err := json.Unmarshal(w.Body.Bytes(), &page); err != nil || w.Code != http.StatusOK {
		t.Fatalf("response = %d %s, %v; want 200 with a listing", w.Code, w.Body, err)
	}
	return page, w.Body.String()
}

// withResults has a result for each operation, so that the outcome row is written twice.
var withResults = scripted(func(context.Context, *sql.Tx, participant.Branch, string) (json.RawMessage, error) {
	return json.RawMessage(`7`), nil
})

// listsItsCluster prepares one branch directly and another after an execute, and looks for both in the listing.
func listsItsCluster(t *testing.T, p *participant.Participant) {
	began := time.Now()
	vote(t, p, prepareCall(id(1), `1`), "yes")
	executed := id(2)
	execute(t, p, executeCall(executed, 0, `1`), "7")
	vote(t, p, prepareRest(executed, 1, `1`), "yes")
	var page listing
	for len(page.Branches) == 0 || page.Branches[0].AgeMs == 0 {
		if page, _ = list(t, p.Handler()); time.Since(began) > deadline {
			t.Fatalf("no branch has an age: %+v", page)
		}
	}
	if page.Service != "ledger" || page.Identity != p.Identity() || len(page.Branches) != 2 {
		t.Errorf("listing = %+v, want the ledger's name, identity and two branches", page)
	}
	for _, b := range page.Branches {
		if b.Cluster != cluster || b.AgeMs > deadline.Milliseconds() {
			t.Errorf("listed %+v, want its cluster and a plausible age", b)
		}
		finish(t, p, b.Transaction, participant.PhaseRollback, participant.OutcomeRolledBack)
	}
}

func TestListingNamesClusterAndAge(t *testing.T) {
	db := openLedger(t, ledgerFile(t))
	p := start(t, db, with(withResults))
	listsItsCluster(t, p)

	// The cluster of a row that an older version wrote is unknown, and is not guessed from other calls.
	vote(t, p, prepareCall(id(3), `1`), "yes")
	if _, err := db.Exec(`UPDATE assent_outcome SET reason = '', updated_ms = updated_ms - 60000`); err != nil {
		t.Fatal(err)
	}
	if page, text := list(t, p.Handler()); len(page.Branches) != 1 || page.Branches[0].AgeMs < 60_000 || strings.Contains(text, "cluster") {
		t.Error(text)
	}
}

// upgrading is a coordinator that rejects the fields of a registration that it is too old for.
type upgrading struct {
	mu       sync.Mutex
	rejects  map[string]string  // reasons, by field
	next     *map[string]string // replaces rejects before the next round of attempts, so that no round sees both
	first    string             // the body with which each round begins
	stored   string
	accepted int
	rejected int
}

func (u *upgrading) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	u.mu.Lock()
	defer u.mu.Unlock()
	reject := func(status int, reason string) {
		w.WriteHeader(status)
		fmt.Fprintf(w, `{"details":[{"reason":%q}]}`, reason)
	}
	if r.Method != http.MethodPut {
		if u.stored == "" {
			reject(http.StatusNotFound, discovery.ReasonNotFound)
		}
		_, _ = io.WriteString(w, u.stored)
		return
	}
	body, _ := io.ReadAll(r.Body)
	u.first = cmp.Or(u.first, string(body))
	if u.next != nil && string(body) == u.first {
		u.rejects, u.next, u.rejected = *u.next, nil, 0
	}
	for field, reason := range u.rejects {
		if strings.Contains(string(body), `"`+field+`":`) {
			u.rejected++
			reject(map[string]int{discovery.ReasonUnknownField: 400, discovery.ReasonUpgradePending: 503}[reason], reason)
			return
		}
	}
	u.stored = string(body)
	u.accepted++
}

// A service registers without what the coordinator is too old for, does not repeat that registration,
// and adds each field once the coordinator accepts it.
func TestRegistrationFollowsUpgrades(t *testing.T) {
	u := &upgrading{rejects: map[string]string{"identity": discovery.ReasonUnknownField, "in_doubt": discovery.ReasonUnknownField}}
	server := httptest.NewServer(u)
	defer server.Close()
	nodes, err := discovery.New(discovery.Config{Endpoints: []string{server.URL}, Static: true})
	if err != nil {
		t.Fatal(err)
	}
	defer nodes.Close()
	r := start(t, openLedger(t, ledgerFile(t)), nil).Registration("http://10.0.0.1")
	ctx, cancel := context.WithTimeout(t.Context(), deadline)
	defer cancel()
	ended := make(chan error, 1)
	go func() { ended <- participant.KeepRegistered(ctx, nodes, "ledger", r, time.Millisecond, nil) }()
	for _, stage := range []struct {
		rejects         map[string]string
		accepted        int
		identity, swept bool
	}{
		{u.rejects, 1, false, false},
		{map[string]string{"in_doubt": discovery.ReasonUnknownField}, 2, true, false},
		{map[string]string{"in_doubt": discovery.ReasonUpgradePending}, 2, true, false},
		{nil, 3, true, true},
	} {
		u.mu.Lock()
		u.next = &stage.rejects
		for u.next != nil || u.accepted < stage.accepted || stage.rejects != nil && u.rejected < 6 {
			u.mu.Unlock()
			if time.Sleep(time.Millisecond); ctx.Err() != nil {
				t.Fatalf("never reached: %+v", stage)
			}
			u.mu.Lock()
		}
		if u.accepted != stage.accepted || strings.Contains(u.stored, `"identity":`) != stage.identity || strings.Contains(u.stored, `"in_doubt":`) != stage.swept {
			t.Errorf("%+v: registration %d is %s", stage, u.accepted, u.stored)
		}
		u.mu.Unlock()
		if !participant.IsRegistered(ctx, nodes, "ledger", r) {
			t.Errorf("%+v: it does not count as registered", stage)
		}
	}
	cancel()
	if err := <-ended; !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}

// Register does not wait for the end of an upgrade, and never drops a field that changes how responses are read.
func TestRegisterAtAnOlderCoordinatorKeepsEssentialFields(t *testing.T) {
	u := &upgrading{rejects: map[string]string{"in_doubt": discovery.ReasonUpgradePending, "done": discovery.ReasonUnknownField}}
	server := httptest.NewServer(u)
	defer server.Close()
	ctx, cancel := context.WithTimeout(t.Context(), deadline)
	defer cancel()
	if err := start(t, openLedger(t, ledgerFile(t)), nil).Register(ctx, server.URL, "http://10.0.0.1"); err != nil {
		t.Error(err)
	}
	mail := participant.Registration{Actions: map[string]participant.ActionEndpoints{"send": {Do: "http://10.0.0.1/send", Done: []int{202}}}}
	if err := participant.Register(ctx, nil, server.URL, "mail", mail); err == nil || ctx.Err() != nil {
		t.Errorf("done was not rejected at once: %v", err)
	}
}
