//go:build integration

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/assent-tx/assent/internal/test/support/grpctest"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// accountFields turns the types of grpctest into those of the guide's recipes. The server still sees the old names.
var accountFields = []string{`"order_id"`, `"name"`, `"card"`, `"request_id"`, `"charge_id"`, `"id"`, `"reason"`, `"name"`}

// accountServer ignores the idempotency-key in the metadata. It refuses an account without a name.
type accountServer struct {
	mu       sync.Mutex
	ids      map[string]string // by name
	requests map[string]string // responses, by request_id
	created  int
	lossy    bool // every call that has an effect loses its response
}

func (s *accountServer) handle(_ context.Context, method, request string) (response string, err error) {
	var fields map[string]string
	if err := json.Unmarshal([]byte(request), &fields); err != nil {
		return "", err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch name, requestID := fields["order_id"], fields["card"]; {
	case method == "Refund":
		before := len(s.ids)
		maps.DeleteFunc(s.ids, func(name, id string) bool { return name == fields["reason"] || id == fields["charge_id"] })
		if len(s.ids) == before {
			return "", status.Error(codes.NotFound, "no such account")
		}
		response = grpctest.Paid
	case name == "":
		return "", status.Error(codes.InvalidArgument, "no name")
	case requestID != "" && s.requests[requestID] != "":
		return s.requests[requestID], nil
	case s.ids[name] != "":
		return "", status.Error(codes.AlreadyExists, "the name is taken")
	default:
		s.created++
		s.ids[name] = fmt.Sprint(s.created)
		response = fmt.Sprintf(`{"success":true,"charge_id":%q}`, s.ids[name])
		s.requests[requestID] = response
	}
	if s.lossy {
		return "", status.Error(codes.Unavailable, "the response was lost")
	}
	return response, nil
}

// In each case, the first saga commits an account. The other sagas abort, and must leave exactly that account.
func TestGRPCRecipes(t *testing.T) {
	t.Parallel()
	ctx, binary, dir := t.Context(), must(t, released), t.TempDir()
	descriptors := filepath.Join(dir, "crm.binpb")
	testkit.NoError(t, os.WriteFile(descriptors, grpctest.Descriptors(accountFields...), 0o600))
	node := serve(ctx, t, binary, filepath.Join(dir, "data"))
	const refused, done = "--refused create=ALREADY_EXISTS", "--done create=ALREADY_EXISTS"
	for service, c := range map[string]struct {
		recipe   string
		lossy    bool
		payloads []string
	}{
		"request-id":  {refused, true, []string{`"alice","request_id":"a"`, `"alice","request_id":"b"`, `"bob","request_id":"c"`}},
		"taken-name":  {refused, false, []string{`"alice"`, `"alice"`, `"bob"`}},
		"unique-name": {done, true, []string{`"alice"`, `"bob"`}},
	} {
		t.Run(service, func(t *testing.T) {
			s, l := &accountServer{ids: map[string]string{}, requests: map[string]string{}, lossy: c.lossy}, porttest.Listen(t)
			grpctest.Serve(t, l, s.handle)
			out := command(ctx, t, "sh", "create", "-c", strings.NewReplacer(
				"assent service put crm", fmt.Sprintf("'%s' service put %s --url %s", binary, service, node.URL), "crm.binpb", "'"+descriptors+"'",
				"crm:50051/crm.Accounts/", l.Addr().String()+grpctest.Service, "Create", "Charge", "Delete", "Refund",
			).Replace(blocks(t, "docs/guides/grpc.md", "sh", c.recipe)[0]))
			if strings.Contains(out, "WARNING") != (c.recipe == done) {
				t.Errorf("want a warning only for %s:\n%s", done, out)
			}
			create := `{"service":"` + service + `","action":"create","payload":{"name":`
			for i, payload := range c.payloads {
				name, _, _ := strings.Cut(payload, ",")
				operations, want := create+payload+`},"locks":[{"key":`+name+`}]}`, `"state":"committed"`
				if i > 0 {
					operations, want = operations+","+create+`""}}`, `"state":"aborted"`
				}
				got := post(ctx, t, node, "/v1/transactions", `{"wait":"completed","timeout":"1m","operations":[`+operations+`]}`)
				if !strings.Contains(got, want) {
					t.Errorf("%s: got %s, want %s", payload, got, want)
				}
			}
			s.mu.Lock()
			defer s.mu.Unlock()
			if s.created != 2 || !maps.Equal(s.ids, map[string]string{"alice": "1"}) {
				t.Errorf("%d accounts were created, and %v are left; want alice and bob, and only alice left", s.created, s.ids)
			}
		})
	}
}
