//go:build integration

package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path"
	"strings"
	"sync"
	"testing"
)

// account stands in front of stripe-mock. The mock validates each request against Stripe's OpenAPI
// specification and supplies the response body, but it is stateless and never declines. So account
// adds what Stripe documents: the statuses of a PaymentIntent, declines, refunds, and idempotency keys.
type account struct {
	t   *testing.T
	url string

	mu      sync.Mutex
	intents map[string]*mockIntent
	keys    map[string]*reply // nil while the key's first request runs
	events  []string          // "charge", "decline" and "refund", in order
	hooks   map[string][]hook
}

type mockIntent struct {
	status             string
	declined, refunded bool
}

type reply struct {
	status int
	body   map[string]any
}

// hook replaces one request; run executes it.
type hook func(run func() reply) reply

const (
	goodCard     = "pm_card_visa"
	declinedCard = "pm_card_visa_chargeDeclined"
	declineText  = "Your card was declined."
)

func apiError(status int, kind, code, message string) reply {
	return reply{status, map[string]any{"error": map[string]any{"type": kind, "code": code, "message": message}}}
}

func newAccount(t *testing.T) *account {
	a := &account{t: t, intents: map[string]*mockIntent{}, keys: map[string]*reply{}, hooks: map[string][]hook{}}
	server := httptest.NewServer(a)
	t.Cleanup(server.Close)
	a.url = server.URL
	return a
}

// on queues hooks for the next requests of an operation: "create", "get", "confirm", "cancel" or
// "refund". They run outside the idempotency layer, like the network or Stripe's rate limiter.
// Those of "executing confirm" run inside it, while the key is in use.
func (a *account) on(operation string, hooks ...hook) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.hooks[operation] = append(a.hooks[operation], hooks...)
}

func (a *account) hooked(operation string, run func() reply) reply {
	a.mu.Lock()
	hooks := a.hooks[operation]
	if len(hooks) == 0 {
		a.mu.Unlock()
		return run()
	}
	a.hooks[operation] = hooks[1:]
	a.mu.Unlock()
	return hooks[0](run)
}

// expireKeys does what Stripe may do after 24 hours.
func (a *account) expireKeys() {
	a.mu.Lock()
	defer a.mu.Unlock()
	clear(a.keys)
}

// expect checks what has happened to the card, and that every hook was used.
func (a *account) expect(events string) {
	a.t.Helper()
	a.mu.Lock()
	defer a.mu.Unlock()
	if got := strings.Join(a.events, " "); got != events {
		a.t.Errorf("Stripe has seen %q, want %q", got, events)
	}
	for operation, hooks := range a.hooks {
		if len(hooks) > 0 {
			a.t.Errorf("%d more requests of %q were expected", len(hooks), operation)
		}
	}
}

func (a *account) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	content, err := io.ReadAll(r.Body)
	if err != nil {
		return // the adapter has given up
	}
	operation, id := path.Base(r.URL.Path), path.Base(path.Dir(r.URL.Path))
	switch {
	case r.Method == http.MethodGet:
		operation, id = "get", operation
	case operation == "payment_intents":
		operation = "create"
	case operation == "refunds":
		operation = "refund"
	}
	form, _ := url.ParseQuery(string(content)) // the mock rejects a malformed one
	result := a.hooked(operation, func() reply {
		mocked := a.forward(r, content)
		if mocked.status != http.StatusOK {
			a.t.Errorf("stripe-mock rejects %s %s %s: %v", r.Method, r.URL.Path, content, mocked)
			return mocked
		}
		return a.idempotent(r.Header.Get("Idempotency-Key"), func() reply {
			return a.hooked("executing "+operation, func() reply { return a.execute(operation, id, form, mocked) })
		})
	})
	if result.status == http.StatusTooManyRequests {
		w.Header().Set("Retry-After", "1")
	}
	respond(w, result.status, result.body)
}

func (a *account) forward(r *http.Request, content []byte) (result reply) {
	req, err := http.NewRequest(r.Method, mockURL+r.URL.RequestURI(), bytes.NewReader(content))
	if err != nil {
		return apiError(http.StatusBadGateway, "api_error", "", err.Error())
	}
	req.Header = r.Header.Clone()
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return apiError(http.StatusBadGateway, "api_error", "", err.Error())
	}
	defer resp.Body.Close()
	result.status = resp.StatusCode
	if err := json.NewDecoder(resp.Body).Decode(&result.body); err != nil {
		return apiError(http.StatusBadGateway, "api_error", "", err.Error())
	}
	return result
}

// idempotent replays a key's first response, even a failure, and rejects concurrent use of the key.
func (a *account) idempotent(key string, run func() reply) reply {
	if key == "" {
		return run()
	}
	a.mu.Lock()
	first, known := a.keys[key]
	if !known {
		a.keys[key] = nil
	}
	a.mu.Unlock()
	switch {
	case first != nil:
		return *first
	case known:
		return apiError(http.StatusConflict, "invalid_request_error", "idempotency_key_in_use", "The key is in use.")
	}
	result := run()
	a.mu.Lock()
	defer a.mu.Unlock()
	a.keys[key] = &result
	return result
}

func (a *account) execute(operation, id string, form url.Values, mocked reply) reply {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch operation {
	case "create":
		if form.Get("amount") != "3000" || form.Get("currency") != "eur" || form.Get("customer") != "cus_1" || form.Has("confirm") {
			a.t.Errorf("a PaymentIntent is created with %v", form)
		}
		id = fmt.Sprint("pi_", len(a.intents)+1)
		a.intents[id] = &mockIntent{status: "requires_payment_method"}
	case "refund":
		id = form.Get("payment_intent")
	}
	in := a.intents[id]
	if in == nil {
		return apiError(http.StatusNotFound, "invalid_request_error", "resource_missing", "No such payment_intent.")
	}
	needs := map[string]string{"confirm": "requires_payment_method", "cancel": "requires_payment_method", "refund": "succeeded"}[operation]
	if needs != "" && in.status != needs {
		return apiError(http.StatusBadRequest, "invalid_request_error", "payment_intent_unexpected_state", "The status is "+in.status+".")
	}
	decline := apiError(http.StatusPaymentRequired, "card_error", "card_declined", declineText)
	switch operation {
	case "confirm":
		if in.declined = form.Get("payment_method") == declinedCard; in.declined {
			a.events = append(a.events, "decline")
			return decline
		}
		in.status, a.events = "succeeded", append(a.events, "charge")
	case "cancel":
		in.status, in.declined = "canceled", false
	case "refund":
		if in.refunded {
			return apiError(http.StatusBadRequest, "invalid_request_error", "charge_already_refunded", "The charge has already been refunded.")
		}
		in.refunded, a.events = true, append(a.events, "refund")
		return mocked
	}
	mocked.body["id"], mocked.body["status"], mocked.body["last_payment_error"] = id, in.status, nil
	if in.declined {
		mocked.body["last_payment_error"] = decline.body["error"]
	}
	return mocked
}
