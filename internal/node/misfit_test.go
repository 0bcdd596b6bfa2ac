package node

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// billing is a service whose instances know different fields. It follows the protocol's rules for misfits.
type billing struct {
	*agency
	mu   sync.Mutex
	seen []string // each call with a payload, as "VERSION PHASE RESPONSE"
}

// A billingVersion knows the fields of its name, one for each letter. No version can decode the field "#".
// A suffix changes its behavior: "?" ignores the rules for misfits, "*" drops other fields on purpose, and "!" loses
// every response.
type billingVersion struct {
	*billing
	name string
}

func (v billingVersion) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set(rm.IdentityHeader, "books")
	var body map[string]any
	_ = json.NewDecoder(r.Body).Decode(&body)
	phase, payload, success := path.Base(r.URL.Path), any(body), "{}"
	switch phase {
	case "prepare":
		payload, success = body["operations"].([]any)[0].(map[string]any)["payload"], `{"vote":"yes"}`
	case "undo":
		payload = body["payload"]
	case "commit", "rollback":
		testkit.ServeAgreement(w, r)
		return
	}
	unknown := slices.DeleteFunc(slices.Sorted(maps.Keys(payload.(map[string]any))), func(f string) bool { return strings.Contains(v.name, f) })
	declined := slices.DeleteFunc(slices.Clone(unknown), func(f string) bool { return strings.Contains(r.Header.Get(rm.IgnoreFieldsHeader), f) })
	mode, response := r.Header.Get(rm.OnMisfitHeader), "ran"
	switch {
	case strings.HasSuffix(v.name, "!"):
		w.WriteHeader(http.StatusBadGateway)
	case strings.HasSuffix(v.name, "?"):
		fmt.Fprint(w, success)
	case len(declined) == 0 || mode == "" || strings.HasSuffix(v.name, "*"):
		w.Header().Set(rm.FieldsHeader, rm.FieldsChecked)
		w.Header().Set(rm.DroppedFieldsHeader, strings.Join(unknown, ","))
		fmt.Fprint(w, success)
	case mode == rm.Decline && declined[0] == "#":
		w.WriteHeader(http.StatusMisdirectedRequest)
		fmt.Fprint(w, `{"unknown_fields":[]}`)
	case mode == rm.Decline:
		response = "declined"
		w.WriteHeader(http.StatusMisdirectedRequest)
		fmt.Fprintf(w, `{"error":"it does not know %s","unknown_fields":["%s"]}`, declined[0], strings.Join(declined, `","`))
	default:
		response = "refused"
		w.WriteHeader(map[string]int{"prepare": 200, "do": 422, "undo": 500}[phase])
		fmt.Fprintf(w, `{"vote":"no","code":"UNKNOWN_FIELD","error":"it does not know %s"}`, declined[0])
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	v.seen = append(v.seen, v.name+" "+phase+" "+response)
}

// deploy registers an instance, whose address passes calls to the versions in turn. It returns a function that replaces them.
func (b *billing) deploy(instance string, versions ...string) (replace func(...string)) {
	var current atomic.Pointer[[]string]
	var calls atomic.Int32
	current.Store(&versions)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		list := *current.Load()
		billingVersion{b, list[int(calls.Add(1)-1)%len(list)]}.ServeHTTP(w, r)
	}))
	b.Cleanup(server.Close)
	ask[rest.Service](b.agency, "PUT /v1/services/billing", strings.ReplaceAll(`{"instance":"`+instance+`","identity":"books",
		"http":{"prepare":"AT/prepare","commit":"AT/commit","rollback":"AT/rollback"},
		"actions":{"charge":{"do":"AT/do","undo":"AT/undo","timeout":"35s"},"mail":{"do":"AT/do","timeout":"35s"}}}`, "AT", server.URL))
	return func(versions ...string) { current.Store(&versions) }
}

// took returns the calls since the last time, sorted.
func (b *billing) took() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	seen := b.seen
	b.seen = nil
	return slices.Sorted(slices.Values(seen))
}

func (b *billing) expect(want ...string) {
	b.Helper()
	if got := b.took(); !slices.Equal(got, want) {
		b.Errorf("the calls were %q, want %q", got, want)
	}
}

// billed returns an operation, or an action, with one field for each letter.
func billed(action, fields string) string {
	return `"service":"billing","action":"` + action + `","payload":{"` + strings.Join(strings.Split(fields, ""), `":1,"`) + `":1}`
}

func TestCallGoesToAnInstanceThatKnowsItsFields(t *testing.T) {
	b := &billing{agency: newAgency(t)}
	b.deploy("old", "a")
	b.deploy("new", "ab")
	for range 10 {
		b.reaches(b.submit(billed("", "ab"), billed("charge", "ab"), billed("mail", "ab")), "committed: committed done done")
	}
	if calls := slices.Compact(b.took()); !slices.Equal(calls, []string{"a do declined", "a prepare declined", "ab do ran", "ab prepare ran"}) {
		t.Errorf("the calls were %q", calls)
	}
	for _, instance := range ask[rest.Service](b.agency, "GET /v1/services/billing", "").Instances {
		if instance.Health.LastError != "" {
			t.Errorf("a decline counts as a failure: %+v", instance)
		}
	}

	b.reaches(b.submit(billed("", "a")), "committed: committed")
	if calls := b.took(); len(calls) != 1 {
		t.Errorf("a payload that fits took the calls %q", calls)
	}
	if got := b.reaches(b.submit(billed("charge", "abc")), "aborted ACTION_REFUSED: refused"); got.Abort.Code != "UNKNOWN_FIELD" {
		t.Errorf("the abort is %+v", got.Abort)
	}
	b.expect("a do declined", "ab do declined", "ab do refused")
}

func TestCallIsOfferedAgainBehindOneAddress(t *testing.T) {
	for _, instance := range []string{"", "balancer"} {
		t.Run("instance="+instance, func(t *testing.T) {
			b := &billing{agency: newAgency(t)}
			replace := b.deploy(instance, "a", "a", "ab")
			b.reaches(b.submit(billed("charge", "ab")), "committed: done")
			b.expect("a do declined", "a do declined", "ab do ran")

			replace("a")
			b.reaches(b.submit(billed("charge", "ab")), "aborted ACTION_REFUSED: refused")
			b.expect(append(slices.Repeat([]string{"a do declined"}, 8), "a do refused")...)
			b.reaches(b.submit(billed("mail", "ab")), "committed: done")
			b.expect("a do ran")
		})
	}
}

func TestEventWithExtraFieldsStopsCostingCalls(t *testing.T) {
	b := &billing{agency: newAgency(t)}
	b.deploy("old", "a")
	b.deploy("new", "ab")
	b.reaches(b.submit(billed("mail", "abx")), "committed: done")
	b.expect("a do declined", "ab do declined", "ab do ran")
	for range 10 {
		b.reaches(b.submit(billed("mail", "ax")), "committed: done")
		if calls := b.took(); len(calls) != 1 {
			t.Fatalf("a later event took the calls %q", calls)
		}
		b.reaches(b.submit(billed("mail", "abx")), "committed: done")
		if calls := b.took(); !slices.Contains(calls, "ab do ran") {
			t.Fatalf("a field that one instance knows was dropped: %q", calls)
		}
	}
	b.await("true", func() any {
		_, status := b.send("GET /v1/findings", "")
		return strings.Contains(status, `"fields_dropped"`) && strings.Contains(status, "mail has dropped or rounded x")
	})

	b.deploy("newest", "abx")
	for range 10 {
		b.reaches(b.submit(billed("mail", "abx")), "committed: done")
		if calls := b.took(); !slices.Contains(calls, "abx do ran") {
			t.Fatalf("a field stays ignored although an instance knows it: %q", calls)
		}
	}
}

func TestUndoWaitsOnlyForAFieldThatItsActionHasKept(t *testing.T) {
	b := &billing{agency: newAgency(t)}
	replace := b.deploy("only", "a")
	chargeAndRollBack := func(from, to string) string {
		replace(from)
		id := b.post(":begin", "").ID
		b.post("/"+id+"/operations", `{"step":1,`+operations(billed("charge", "abx")+`,"when":"now"`)+`}`)
		replace(to)
		b.post("/"+id+"/rollback", "")
		return id
	}
	b.reaches(chargeAndRollBack("a?", "a"), "aborted CLIENT_ROLLBACK: undone")

	id := chargeAndRollBack("ab*", "a")
	b.awaitError(id, "does not know b")
	replace("ab")
	b.reaches(id, "aborted CLIENT_ROLLBACK: undone")
}

func (b *billing) awaitError(id, text string) {
	b.Helper()
	b.await("true", func() any {
		return strings.Contains(ask[rest.Transaction](b.agency, "GET /v1/transactions/"+id, "").Branches[0].LastError, text)
	})
}

func TestChargeWithALostResponseWaitsForAVersionThatKnowsItsFields(t *testing.T) {
	b := &billing{agency: newAgency(t)}
	replace := b.deploy("only", "ab!")
	id := b.submit(billed("charge", "ab"))
	b.awaitError(id, "status 502")
	replace("a")
	b.awaitError(id, "does not know b")
	replace("ab")
	b.reaches(id, "committed: done")

	replace("a!")
	id = b.submit(billed("charge", "a#"))
	b.awaitError(id, "status 502")
	replace("a")
	b.reaches(id, "aborting ACTION_REFUSED: doubted")
}

func TestDefaultTimeoutAllowsForSlowActions(t *testing.T) {
	charge, mail := billed("charge", "a"), billed("mail", "a")
	for _, c := range []struct {
		name, body string
		hard       bool
		want       time.Duration
	}{
		{"one action", operations(charge, book, mail), false, 45 * time.Second},
		{"two actions", operations(charge, charge), false, 70 * time.Second},
		{"explicit timeout", `"timeout":"12s",` + operations(charge), false, 12 * time.Second},
		{"hard default", operations(charge), true, 10 * time.Second},
	} {
		t.Run(c.name, func(t *testing.T) {
			b := &billing{agency: newAgency(t, func(s *shard.Config) { s.DefaultTimeoutMs, s.HardDefaultTimeout = 10_000, c.hard })}
			b.deploy("only", "a")
			if got := b.post("", "{"+c.body+"}").Timeout.Duration; got != c.want {
				t.Errorf("the timeout is %v, want %v", got, c.want)
			}
		})
	}
}
