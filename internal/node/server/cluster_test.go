package server

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/node/backup"
)

func TestClusterChangesReachCoordinator(t *testing.T) {
	want := []string{"drain n2 true", "drain n2@0f3a0002 false", "remove n3", "transfer 1 n2", "transfer 7 ", "replicas 5"}
	f := &fake{}
	s := newServer(t, f, Limits{})
	for _, r := range [][3]string{
		{"POST", "/v1/cluster/nodes/n2:drain", ""},
		{"POST", "/v1/cluster/nodes/n2@0f3a0002:undrain", ""},
		{"DELETE", "/v1/cluster/nodes/n3", ""},
		{"POST", "/v1/cluster/shards/1:transfer", `{"to":"n2"}`},
		{"POST", "/v1/cluster/shards/7:transfer", ""},
		{"PUT", "/v1/cluster/replicas", `{"replicas":5}`},
	} {
		if w := send(t, s, r[0], r[1], r[2]); w.Code != 200 {
			t.Fatalf("%s: got %d: %s", r[1], w.Code, w.Body)
		}
	}
	if !slices.Equal(f.moves, want) {
		t.Errorf("REST: got %q", f.moves)
	}

	f.moves = nil
	c := assentv1.NewClusterServiceClient(dial(t, s))
	ctx := t.Context()
	for i, call := range []func() (*assentv1.Cluster, error){
		func() (*assentv1.Cluster, error) { return c.DrainNode(ctx, &assentv1.DrainNodeRequest{Name: "n2"}) },
		func() (*assentv1.Cluster, error) {
			return c.UndrainNode(ctx, &assentv1.UndrainNodeRequest{Name: "n2@0f3a0002"})
		},
		func() (*assentv1.Cluster, error) { return c.RemoveNode(ctx, &assentv1.RemoveNodeRequest{Name: "n3"}) },
		func() (*assentv1.Cluster, error) {
			return c.TransferShard(ctx, &assentv1.TransferShardRequest{Shard: 1, To: "n2"})
		},
		func() (*assentv1.Cluster, error) {
			return c.TransferShard(ctx, &assentv1.TransferShardRequest{Shard: 7})
		},
		func() (*assentv1.Cluster, error) {
			return c.SetReplicas(ctx, &assentv1.SetReplicasRequest{Replicas: 5})
		},
		func() (*assentv1.Cluster, error) { return c.GetCluster(ctx, &assentv1.GetClusterRequest{}) },
	} {
		got, err := call()
		if err != nil {
			t.Fatalf("call %d: %v", i, err)
		}
		if got.GetShards() != 2 || got.GetReplicas() != 3 || got.GetIncarnation() != 2 || got.GetNodes()[2].GetState() != assentv1.NodeState_NODE_STATE_LEAVING ||
			got.GetPlacement()[0].GetTerm() != 1<<32+5 || !got.GetNodes()[1].GetDraining() {
			t.Errorf("call %d: %v", i, got)
		}
	}
	if !slices.Equal(f.moves, want) {
		t.Errorf("gRPC: got %q", f.moves)
	}
	for what, err := range map[string]error{
		"no name": func() error { _, err := c.DrainNode(ctx, &assentv1.DrainNodeRequest{}); return err }(),
		"no node": func() error { _, err := c.RemoveNode(ctx, &assentv1.RemoveNodeRequest{}); return err }(),
	} {
		if status.Code(err) != codes.InvalidArgument {
			t.Errorf("%s: %v", what, err)
		}
	}
}

// A node that cannot serve a request names the leader in its error.
func TestErrorNamesLeader(t *testing.T) {
	s := newServer(t, &fake{noLeader: true}, Limits{})
	w := send(t, s, "POST", "/v1/cluster/nodes/n2:drain", "")
	info := readError(t, w).Details[0]
	if w.Code != 503 || info.Reason != "NOT_READY" || info.Metadata["leader"] != "n2" || info.Metadata["leader_http"] != "http://127.0.0.1:7270" {
		t.Errorf("got %d %s", w.Code, w.Body)
	}
	if w.Header().Get("Retry-After") == "" {
		t.Error("no Retry-After")
	}
}

func TestBackupIsStreamedAndAbortsOnLeaderLoss(t *testing.T) {
	f := &fake{}
	s := newServer(t, f, Limits{})
	s.version = "v9"
	server := httptest.NewServer(s.Handler())
	defer server.Close()
	get := func(method string) (response http.Response, body []byte, err error) {
		t.Helper()
		req, err := http.NewRequestWithContext(t.Context(), method, server.URL+"/v1/backup", http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := server.Client().Do(req)
		if err != nil {
			return response, nil, err
		}
		defer func() { _ = resp.Body.Close() }()
		body, err = io.ReadAll(resp.Body)
		return http.Response{StatusCode: resp.StatusCode, Header: resp.Header, ContentLength: resp.ContentLength}, body, err
	}
	resp, body, err := get(http.MethodGet)
	if err != nil || resp.StatusCode != 200 || resp.Header.Get("Content-Type") != "application/octet-stream" || resp.ContentLength != int64(len(body)) {
		t.Fatalf("got %+v, %v", resp, err)
	}
	r, err := backup.NewReader(bytes.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	if h := r.Header(); h.Cluster != theCluster().ID || h.Incarnation != 2 || h.Shards != 2 || h.Version != "v9" || h.TakenAt.IsZero() {
		t.Errorf("header %+v", h)
	}
	for _, want := range []int{5, 3 << 20} {
		if part, err := r.Next(); err != nil || part.Size != int64(want) {
			t.Fatalf("part %+v: %v", part, err)
		}
	}
	if _, err := r.Next(); !errors.Is(err, io.EOF) {
		t.Error(err)
	}
	if resp, _, err := get(http.MethodHead); err != nil || resp.StatusCode != 200 {
		t.Error("HEAD: ", resp, err)
	}

	// Losing a leader during the backup aborts the response.
	f.brokenPart = true
	if _, body, err := get(http.MethodGet); err == nil {
		t.Errorf("a truncated backup of %d bytes was read without an error", len(body))
	}

	f.noLeader = true
	if w := send(t, s, "GET", "/v1/backup", ""); w.Code != 503 || readError(t, w).Details[0].Reason != "NOT_READY" {
		t.Errorf("got %d %s", w.Code, w.Body)
	}
}
