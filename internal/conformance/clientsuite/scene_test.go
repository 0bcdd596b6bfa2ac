//go:build integration

package clientsuite

import (
	"context"
	"net"
	"net/http"
	"strings"
	"testing"

	"go.uber.org/goleak"

	"github.com/assent-tx/assent/internal/conformance"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// startScene returns a scene of the cluster "ours" and the URL of its one proxy, which needs no coordinator.
func startScene(t *testing.T) (s *scene, url string) {
	t.Helper()
	s = newScene(&conformance.T{}, &world{})
	s.cluster = "ours"
	s.inject(func(*exchange) *reply { return gateway(http.StatusBadGateway) })
	t.Cleanup(func() {
		if err := s.world.close(); err != nil {
			t.Error(err)
		}
	})
	return s, s.serve(s.proxy(0))
}

// sendCommit reports whether a commit request gets a response.
func sendCommit(ctx context.Context, url string, header http.Header) bool {
	client := &world{coordinator: url, transport: &http.Transport{DisableKeepAlives: true}}
	_, err := client.send(ctx, http.MethodPost, "/v1/transactions/some-id/commit", header, "{}")
	return err == nil
}

func TestLateRequestCannotReachAnotherCase(t *testing.T) {
	s, url := startScene(t)
	s.close()
	other, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", strings.TrimPrefix(url, "http://"))
	if err == nil {
		_ = other.Close()
		t.Error("another case can take the port of a case that has ended")
	}
	if sendCommit(t.Context(), url, nil) || len(s.requests("")) > 0 {
		t.Error("a case that has ended still serves requests")
	}
}

func TestProxyDropsOnlyRequestsOfOtherPrograms(t *testing.T) {
	for _, tt := range []struct {
		name, cluster, token string
		served               bool
	}{
		{"correct request", "ours", token, true},
		{"wrong token", "ours", "wrong", true},
		{"wrong cluster", "theirs", token, true},
		{"no cluster and wrong token", "", "wrong", true},
		{"cluster that a case has forged", otherClusterID, "wrong", true},
		{"another program", "theirs", "their-token", false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s, url := startScene(t)
			defer s.close()
			responded := sendCommit(t.Context(), url, http.Header{"Assent-Cluster": {tt.cluster}, "Authorization": {"Bearer " + tt.token}})
			recorded := len(s.transactions()) > 0
			if responded != tt.served || recorded != tt.served {
				t.Errorf("responded = %t, recorded = %t; want %t", responded, recorded, tt.served)
			}
		})
	}
}
