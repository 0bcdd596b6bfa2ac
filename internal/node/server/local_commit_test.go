package server

import (
	"context"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

func submissionWith(members string) string {
	return `{"operations":[{"service":"a","payload":1}],` + members + `}`
}

func TestDecidedByReturnsTheMarkInRESTAndGRPC(t *testing.T) {
	f := &fake{submit: func(context.Context, wire.Submission) (wire.Transaction, error) {
		return wire.Transaction{ID: someID, State: "preparing", Mark: "SELECT 1", AwaitsLocalCommit: true}, nil
	}}
	s := newServer(t, f, Limits{})
	w := send(t, s, http.MethodPost, "/v1/transactions", submissionWith(`"decided_by":{"service":"shop","locks":[{"key":"k"}]},"idle_timeout":"3s"`))
	if !strings.Contains(w.Body.String(), `"awaits_local_commit":true,"mark":{"sql":"SELECT 1"}`) {
		t.Fatal(w.Body)
	}
	got, err := assentv1.NewTransactionServiceClient(dial(t, s)).SubmitTransaction(testContext(t), &assentv1.SubmitTransactionRequest{
		Operations: []*assentv1.Operation{{Service: "a", Payload: []byte("1")}}, IdleTimeout: durationpb.New(3 * time.Second),
		DecidedBy: &assentv1.DecidedBy{Service: "shop", Locks: []*assentv1.Lock{{Key: "k"}}},
	})
	if got.GetMark().GetSql() != "SELECT 1" || !got.GetAwaitsLocalCommit() {
		t.Fatal(got, err)
	}
	want := &wire.DecidedBy{Service: "shop", Locks: []wire.DeclaredLock{{Key: "k", Mode: wire.Exclusive}}, IdleTimeout: 3 * time.Second}
	for _, sub := range f.submits {
		if !reflect.DeepEqual(sub.DecidedBy, want) || !slices.Contains(sub.Services(), "shop") { // roles are checked for those services
			t.Errorf("decided_by = %+v, services = %v", sub.DecidedBy, sub.Services())
		}
	}
}

func TestInvalidDecidedByNamesItsField(t *testing.T) {
	s := newServer(t, &fake{}, Limits{})
	for members, field := range map[string]string{
		`"decided_by":{}`:     "decided_by.service",
		`"decided_by":"shop"`: "decided_by",
		`"decided_by":{"service":"shop","locks":[{"key":""}]}`: "decided_by.locks[0].key",
		`"decided_by":{"service":"shop"},"wait":"none"`:        "wait",
		`"decided_by":{"service":"shop"},"idle_timeout":"1ms"`: "idle_timeout",
		`"idle_timeout":"3s"`:                                  "idle_timeout",
	} {
		w := send(t, s, http.MethodPost, "/v1/transactions", submissionWith(members))
		if w.Code != http.StatusBadRequest || !strings.Contains(w.Body.String(), `"`+field+`"`) {
			t.Errorf("%s: %s", members, w.Body)
		}
	}
}

func TestOnlyALocalCommitWithAKeyInItsBodyNeedsNoOperations(t *testing.T) {
	s := newServer(t, &fake{submit: func(context.Context, wire.Submission) (wire.Transaction, error) {
		return wire.Transaction{ID: someID, State: "preparing", Mark: "SELECT 1"}, nil
	}}, Limits{})
	for body, want := range map[string]string{
		`{"decided_by":{"service":"shop"},"idempotency_key":"k"}`:  "SELECT 1",
		`{"decided_by":{"service":"shop"},"idempotency_key":""}`:   `"idempotency_key"`,
		`{"decided_by":{"service":"shop"},"idempotency_key":null}`: "EMPTY_OPERATIONS",
		`{"decided_by":{"service":"shop","locks":[{"key":"k"}]}}`:  "EMPTY_OPERATIONS",
		`{"idempotency_key":"k"}`:                                  "EMPTY_OPERATIONS",
	} {
		if w := send(t, s, http.MethodPost, "/v1/transactions", body); !strings.Contains(w.Body.String(), want) {
			t.Errorf("%s: %s, want %s", body, w.Body, want)
		}
	}
}
