package server

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// keyKeeper is a coordinator that keeps idempotency keys. Services whose names begin with "reader" only read.
type keyKeeper struct {
	fake
	keys       sync.Mutex // the lines of a batch run concurrently
	belowLevel bool       // derived keys may begin
	incomplete bool       // unknown derived keys cannot be checked
	holders    map[string]*wire.Transaction
	ran        []string // the key of each transaction
}

func (k *keyKeeper) Submit(_ context.Context, s wire.Submission) (wire.Transaction, error) {
	k.keys.Lock()
	defer k.keys.Unlock()
	service := s.Operations[0].Service
	switch holder := k.holders[s.IdempotencyKey]; {
	case holder != nil && holder.Branches[0].Service != service:
		return wire.Transaction{}, reason.New(reason.IdempotencyKeyConflict, "", "different operations")
	case holder != nil:
		replay := *holder
		replay.Replayed = true
		return replay, nil
	case s.DerivedKey && k.incomplete:
		return wire.Transaction{}, reason.New(reason.HistoryIncomplete, "", "cannot tell")
	case s.DerivedKey && !k.belowLevel:
		return wire.Transaction{}, reason.New(reason.NotFound, "", "free")
	}
	t := wire.Transaction{ID: someID, State: wire.TxnCommitted, Labels: s.Labels, Branches: []wire.Branch{{Service: service, Vote: "yes"}}}
	if strings.HasPrefix(service, "reader") {
		t.Branches[0].Vote = "read_only"
	}
	if s.IdempotencyKey != "" && (!s.HeaderKey || !t.OnlyRead()) {
		k.holders[s.IdempotencyKey] = &t
	}
	k.ran = append(k.ran, s.IdempotencyKey)
	return t, nil
}

// Begin commits at once, as a submission to the service "steps".
func (k *keyKeeper) Begin(ctx context.Context, b wire.BeginRequest) (wire.Transaction, error) {
	return k.Submit(ctx, wire.Submission{
		IdempotencyKey: b.IdempotencyKey, HeaderKey: b.HeaderKey, Labels: b.Labels, Operations: []wire.Operation{{Service: "steps"}},
	})
}

func (k *keyKeeper) KeyOutcome(_ context.Context, key string) (wire.KeyOutcome, error) {
	if t := k.holders[key]; t != nil {
		return wire.KeyOutcome{State: wire.KeyCommitted, Transaction: t}, nil
	}
	return wire.KeyOutcome{State: wire.KeyNoRecord}, nil
}

// startKeyKeeper also returns a function that submits one operation with a header, and checks the response for a text.
func startKeyKeeper(t *testing.T) (_ *keyKeeper, expect func(header, service, label, want string)) {
	k := &keyKeeper{holders: map[string]*wire.Transaction{}}
	s := newServer(t, k, Limits{})
	return k, func(header, service, label, want string) {
		t.Helper()
		body := fmt.Sprintf(`{"operations":[{"service":%q,"payload":1}],"labels":{"request":%q}}`, service, label)
		if got := send(t, s, http.MethodPost, "/v1/transactions", body, rest.IdempotencyHeader, header).Body.String(); !strings.Contains(got, want) {
			t.Errorf("%s with the label %s and the header %.20q: want %s in %s", service, label, header, want, got)
		}
	}
}

func (k *keyKeeper) wantRan(t *testing.T, keys ...string) {
	t.Helper()
	if !slices.Equal(k.ran, keys) {
		t.Errorf("transactions ran with the keys %q, want %q", k.ran, keys)
	}
}

const (
	wantCommit   = `"state":"committed"`
	wantReplay   = `"replayed":true`
	wantConflict = string(reason.IdempotencyKeyConflict)
)

func TestHeaderPaysOnce(t *testing.T) {
	k, expect := startKeyKeeper(t)
	expect("k", "cards", "a", wantCommit)
	expect("k", "cards", "a", wantReplay)
	expect("k", "cards", "b", wantConflict)
	expect("k", "other", "a", wantConflict)
	expect("k", "reader", "a", wantConflict)
	k.wantRan(t, "k")
}

func TestHeaderOfABeginPaysOnce(t *testing.T) {
	k := &keyKeeper{holders: map[string]*wire.Transaction{}}
	s := newServer(t, k, Limits{})
	for _, c := range [][2]string{{"{}", wantCommit}, {"{}", wantReplay}, {`{"labels":{"part":"fee"}}`, wantConflict}} {
		got := send(t, s, http.MethodPost, "/v1/transactions:begin", c[0], rest.IdempotencyHeader, "k").Body.String()
		if !strings.Contains(got, c[1]) {
			t.Errorf("%s: want %s in %s", c[0], c[1], got)
		}
	}
	k.wantRan(t, "k")
}

func TestHeaderOfABatchPaysEachLineOnce(t *testing.T) {
	k := &keyKeeper{holders: map[string]*wire.Transaction{}}
	s := newServer(t, k, Limits{})
	long := strings.Repeat("é", 300)
	for _, c := range []struct {
		name, header, services string
		runs                   int
	}{
		{"each line runs", "k", "a b", 2},
		{"a retry", "k", "a b", 0},
		{"reordered lines", "k", "b a", 0},
		{"some of the lines", "k", "b", 0},
		{"another batch with the forwarded header", "k", "c d", 2},
		{"a read", "k", "reader", 1},
		{"the same read", "k", "reader", 1},
		{"another header", "l", "a b", 2},
		{"a header that is no valid key", long + "1", "a b", 2},
		{"one that differs at its end", long + "2", "a", 1},
	} {
		body, before := "", len(k.ran)
		for service := range strings.FieldsSeq(c.services) {
			body += operations(`{"service":"`+service+`","payload":1}`) + "\n"
		}
		got := postWithHeader(t, s, ":batch", body, rest.IdempotencyHeader, c.header).Body.String()
		if runs := len(k.ran) - before; runs != c.runs || strings.Count(got, wantCommit) != strings.Count(body, "\n") {
			t.Errorf("%s: %d lines ran, want %d: %s", c.name, runs, c.runs, got)
		}
	}
	for _, key := range k.ran {
		if err := wire.CheckIdempotencyKey(key); err != nil {
			t.Error(err)
		}
	}
	postWithHeader(t, s, ":batch", headerPayment, rest.IdempotencyHeader, "order/4711")
	const want = "order/4711#44b194118c0f76494affda3f14a6d5d2/line" // keys are stored, so this must never change
	if got := k.ran[len(k.ran)-1]; got != want {
		t.Errorf("a line has the key %s, want %s", got, want)
	}
}

// A client that resends only the second of two identical lines would get the first one's replay, and lose a payment.
func TestHeaderOfABatchRejectsIdenticalLines(t *testing.T) {
	a, b := operations(`{"service":"a","payload":1}`)+"\n", operations(`{"service":"b","payload":1}`)+"\n"
	s := newServer(t, &keyKeeper{holders: map[string]*wire.Transaction{}}, Limits{})
	wantOutcomes(t, sendBatch(t, s, strings.NewReader(a+a), rest.IdempotencyHeader, "k"),
		map[int]string{1: "200 committed", 2: "400 INVALID_FIELD"})
	wantOutcomes(t, sendBatch(t, newServer(t, &fake{}, Limits{}), strings.NewReader(a+a)),
		map[int]string{1: "200 committed", 2: "200 committed"})

	// The same goes for the first of the two, if the node has had no room for it.
	full := newServer(t, &fake{}, Limits{MaxRequestsInFlight: 2})
	wantOutcomes(t, sendBatch(t, full, strings.NewReader(b+a+a), rest.IdempotencyHeader, "k"),
		map[int]string{1: "200 committed", 2: "429 OVERLOADED", 3: "400 INVALID_FIELD"})
}

func TestReplayWithoutBranchesIgnoresLabels(t *testing.T) {
	if err := checkReplayedLabels(&wire.Transaction{Replayed: true}, wire.Labels{"request": "a"}); err != nil {
		t.Error(err)
	}
}

func TestHeaderThatIsNoValidKeyIsHashed(t *testing.T) {
	k, expect := startKeyKeeper(t)
	longest := strings.Repeat("x", wire.MaxIdempotencyKeyBytes)
	expect(longest, "reader", "a", wantCommit)
	for _, header := range []string{"\xff", "\xfe", longest, longest + "1", longest + "2"} {
		expect(header, "cards", "a", wantCommit)
		expect(header, "cards", "a", wantReplay)
	}
	expect("\xff", "other", "a", "sha256:a810")
	const hashOfFF = "sha256:a8100ae6aa1940d0b663bb31cd466142ebbdbd5187131b92d93818987832eb89" // stored, so it must never change
	if len(k.ran) != 6 || k.ran[1] != hashOfFF || slices.ContainsFunc(k.ran, func(key string) bool { return wire.CheckIdempotencyKey(key) != nil }) {
		t.Errorf("transactions ran with the keys %q", k.ran)
	}
}

func TestHeaderFromBeforeTheLevelStillReplays(t *testing.T) {
	k, expect := startKeyKeeper(t)
	k.belowLevel = true
	expect("k", "cards", "a", wantCommit)
	k.belowLevel = false
	expect("k", "cards", "a", wantReplay)
	if len(k.ran) != 1 || !strings.HasPrefix(k.ran[0], "k#") {
		t.Errorf("transactions ran with the keys %q, want one derived key", k.ran)
	}
}

func TestHeaderOnlyReplaysWhileItsDerivedKeyIsUnknown(t *testing.T) {
	k, expect := startKeyKeeper(t)
	expect("paid", "cards", "a", wantCommit)
	expect("read", "reader", "a", wantCommit)
	k.incomplete = true
	expect("paid", "cards", "a", wantReplay)
	expect("read", "cards", "a", string(reason.HistoryIncomplete))
	expect("new", "cards", "a", string(reason.HistoryIncomplete))
	k.wantRan(t, "paid", "read")
}

// ownerlessKeys is a coordinator whose keys all have holders without an owner.
type ownerlessKeys struct{ fake }

func (*ownerlessKeys) KeyOutcome(ctx context.Context, _ string) (wire.KeyOutcome, error) {
	if !wire.CallerOf(ctx).Others {
		return wire.KeyOutcome{}, reason.New(reason.IdempotencyKeyConflict, "", "hidden")
	}
	return wire.KeyOutcome{State: wire.KeyCommitted, Transaction: &wire.Transaction{ID: someID}}, nil
}

func TestKeysAreSharedOnlyWhileLoginsAreOptional(t *testing.T) {
	for optional, outcome := range map[bool]int{true: http.StatusOK, false: http.StatusConflict} {
		f := &ownerlessKeys{}
		s := newWithLogins(t, f, Logins{Optional: optional})
		s.expect(t, http.StatusOK, "shop", "POST /v1/transactions", headerPayment, rest.IdempotencyHeader, "k")
		s.expect(t, http.StatusOK, "shop", "POST /v1/transactions:begin", `{"idempotency_key":"k"}`)
		s.expect(t, http.StatusOK, "shop", "POST /v1/transactions", headerPayment)
		s.expect(t, http.StatusOK, "shop", "POST /v1/transactions:begin", "")
		got := []bool{f.submits[0].SharedKey, f.begins[0].SharedKey, f.submits[1].SharedKey, f.begins[1].SharedKey}
		if want := []bool{optional, optional, false, false}; !slices.Equal(got, want) {
			t.Errorf("optional logins: %t: the keys are shared: %v, want %v", optional, got, want)
		}
		s.expect(t, outcome, "shop", "GET /v1/transactions:outcome?idempotency_key=k", "")
	}
}

func TestKeyOutcomeNamesTheIdentityWhoseKeysItCovers(t *testing.T) {
	s := newWithLogins(t, &fake{}, Logins{})
	for _, identity := range []string{"shop", "admin"} {
		body := s.expect(t, http.StatusOK, identity, "GET /v1/transactions:outcome?idempotency_key=unused", "")
		if !strings.Contains(body, `"identity":"`+identity+`"`) {
			t.Errorf("%s got %s", identity, body)
		}
	}
}
