//go:build integration

package console_test

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/grpctest"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestChangeOfAddressMovesEveryURL(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	gone := func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusGone) }
	old, moved := porttest.NewServer(t, http.HandlerFunc(gone)), porttest.NewServer(t, http.HandlerFunc(gone))
	defer old.Close()
	defer moved.Close()
	spec := wire.ServiceSpec{Name: "bank", OwnWatermark: true, Actions: []wire.Action{{Name: "send"}}}
	path := func(i int) string { return fmt.Sprintf("/call/%d?v=1", i) }
	for i, u := range spec.URLs() {
		*u = old.URL + path(i)
	}
	_, err := w.PutService(t.Context(), spec)
	testkit.NoError(t, err)
	r := w.request("address?service=bank", url.Values{"reason": {"moved"}, old.URL: {moved.URL}})
	s, err := w.Service(t.Context(), "bank")
	if err != nil || r.status != http.StatusSeeOther || !s.OwnWatermark {
		t.Fatalf("%+v, %v after status %d", s.ServiceSpec, err, r.status)
	}
	for i, u := range s.URLs() {
		if want := moved.URL + path(i); *u != want {
			t.Errorf("URL %d is %q, want %q", i, *u, want)
		}
	}
	if run := s.Actions[0].RunURL; !strings.HasPrefix(run, moved.URL+"/") {
		t.Errorf("the URL for runs is %q, want it at %s", run, moved.URL)
	}
}

func TestChangeOfAddressMovesGRPCActions(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	old, moved := "grpc://"+porttest.Address(t), "grpc://"+porttest.Address(t)
	_, err := w.PutService(t.Context(), wire.ServiceSpec{Name: "pay", Actions: []wire.Action{grpctest.Charge(old)}})
	testkit.NoError(t, err)
	r := w.request("address?service=pay", url.Values{"reason": {"moved"}, old: {moved}})
	s, err := w.Service(t.Context(), "pay")
	testkit.NoError(t, err)
	if got, want := s.Actions[0], grpctest.Charge(moved); got.DoURL != want.DoURL || got.UndoURL != want.UndoURL || got.UndoRequest != want.UndoRequest {
		t.Errorf("got %+v after status %d", got, r.status)
	}
}

func TestPagesWithoutAServiceNameShowAnError(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	bank, hotel := w.service("bank").URL, w.service("hotel").URL
	form := url.Values{"reason": {"a mistake"}, bank: {hotel}}
	for page, forms := range map[string][]url.Values{
		"service": {nil}, "settle": {nil}, "ask": {form}, "address": {nil, form}, "remove": {nil, form}, "remove-instance": {nil, form},
	} {
		for _, form := range forms {
			if r := w.request(page+"?name=hotel", form); r.status != http.StatusBadRequest || !strings.Contains(r.body, "is not a service name") {
				t.Errorf("%s with the form %v: status %d, %s", page, form, r.status, r.body)
			}
		}
	}
	if s, err := w.Service(t.Context(), "bank"); err != nil || s.CommitURL != bank+"/commit" {
		t.Errorf("the first service has become %+v, %v", s.ServiceSpec, err)
	}
	if s, err := w.Service(t.Context(), ""); err == nil {
		t.Errorf("the empty name finds %s", s.Name)
	}
}
