//go:build deep

package sdks

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

// startNodeWithToken starts a node that requires authentication, and returns its URL and a valid token.
func startNodeWithToken(t *testing.T) (nodeURL, token string) {
	t.Helper()
	dir := t.TempDir()
	identities := filepath.Join(dir, "identities.yaml")
	cmd := exec.CommandContext(t.Context(), binary(t), "token", "new", "shop", "--role", "admin", "--identities", identities)
	cmd.Stderr = t.Output()
	token = strings.TrimSpace(string(testkit.Value(cmd.Output())(t)))

	node := testkit.Value(serveproc.New(binary(t), filepath.Join(dir, "data"), "--identities", identities))(t)
	t.Cleanup(node.Kill)
	testkit.NoError(t, node.Start(t.Context()))
	return node.URL, token
}

// paidOrder is the only order whose charge the shop accepts.
const paidOrder = "paid"

// shop serves the actions "charge" and "ship", and their undo. Each payload names an order.
type shop struct {
	t              *testing.T
	url            string
	nodeURL, token string

	mu    sync.Mutex
	calls map[string][]string // the paths that have been called, by order
}

func startShop(t *testing.T, nodeURL, token string) *shop {
	s := &shop{t: t, nodeURL: nodeURL, token: token, calls: map[string][]string{}}
	server := httptest.NewServer(s)
	t.Cleanup(server.Close)
	s.url = server.URL
	return s
}

func (s *shop) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var payload struct{ Order string }
	if err := json.NewDecoder(r.Body).Decode(&payload); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	s.mu.Lock()
	s.calls[payload.Order] = append(s.calls[payload.Order], r.URL.Path)
	s.mu.Unlock()

	if r.URL.Path == "/charge" && payload.Order != paidOrder {
		if err := s.awaitStartedShipment(r.Header.Get("Assent-Transaction"), payload.Order); err != nil {
			s.t.Errorf("order %s: %v", payload.Order, err)
		}
		http.Error(w, "the card is declined", http.StatusUnprocessableEntity)
	}
}

// awaitStartedShipment waits for the shipment's call if the node has started it. An abort withdraws a call that is still
// queued, so a quick refusal of the charge could make a parallel saga look like one that runs in order.
func (s *shop) awaitStartedShipment(id, order string) error {
	request := testkit.Request{URL: s.nodeURL + "/v1/transactions/" + id, Header: http.Header{"Authorization": {"Bearer " + s.token}}}
	status, body, err := request.Do(s.t.Context())
	if err != nil {
		return err
	}
	var transaction struct {
		Branches []struct{ State wire.BranchState }
	}
	if json.Unmarshal([]byte(body), &transaction) != nil || len(transaction.Branches) != 2 {
		return fmt.Errorf("want a transaction with two branches, got status %d: %s", status, body)
	}
	if transaction.Branches[1].State != wire.BranchWaiting && !testkit.Poll(func() bool { return s.called(order, "/ship") }) {
		return errors.New("the shipment has started, but its call has not arrived")
	}
	return nil
}

func (s *shop) called(order, path string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Contains(s.calls[order], path)
}

// addedState is a state of a branch that no client knows.
const addedState = "added_later"

// startLaterVersion starts a proxy that changes a node's transactions as a later version might: it adds a field to the
// transaction and to its first branch, and gives that branch a new state. It returns the proxy's URL.
func startLaterVersion(t *testing.T, nodeURL string) string {
	target := testkit.Value(url.Parse(nodeURL))(t)
	server := httptest.NewServer(&httputil.ReverseProxy{
		Rewrite:        func(r *httputil.ProxyRequest) { r.SetURL(target) },
		Transport:      &http.Transport{DisableKeepAlives: true},
		ModifyResponse: extendTransaction,
	})
	t.Cleanup(server.Close)
	return server.URL
}

func extendTransaction(r *http.Response) error {
	original := r.Body
	defer original.Close()
	var transaction map[string]any
	if err := json.NewDecoder(original).Decode(&transaction); err != nil {
		return err
	}
	transaction["added_field"] = 1
	if branches, _ := transaction["branches"].([]any); len(branches) > 0 {
		first := branches[0].(map[string]any)
		first["added_field"], first["state"] = map[string]any{"list": []int{1}}, addedState
	}
	body, err := json.Marshal(transaction)
	r.Body, r.ContentLength = io.NopCloser(bytes.NewReader(body)), -1
	r.Header.Del("Content-Length")
	return err
}
