//go:build integration

package e2e

import (
	"encoding/json"
	"log/slog"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/agent/redis"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/redistest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// During a rollout, an agent of the release may commit what this version has prepared. Release 0.13.0 knows neither
// the ttl of an add nor readers.
func TestReleaseCommitsARedisBranchOfThisVersion(t *testing.T) {
	t.Parallel()
	eachRelease(t, (*release).isLatest, func(t *testing.T, r *release) {
		old := must(t, r.assent)
		server := redistest.Start(t, redistest.Options{})
		client, nowhere := server.Client(t, 0), "http://"+porttest.Address(t)
		a, err := agent.Open(t.Context(), &agent.Settings{
			Service: "shop", Coordinator: nowhere, Database: &redis.Settings{Connection: agent.Connection{DSN: server.DSN(0)}},
		}, "", nil, slog.New(slog.DiscardHandler))
		testkit.NoError(t, err)
		defer a.Close()
		var count byte
		prepare := func(commands, want string) string {
			t.Helper()
			count++
			id := txnid.New(uint64(time.Now().UnixMilli()), [10]byte{9: count}).String()
			operations := []json.RawMessage{json.RawMessage(`{"commands":[` + commands + `]}`)}
			v, err := a.Resource().Prepare(t.Context(), &participant.Call{
				Phase: participant.PhasePrepare, Cluster: "c0ffee00c0ffee00c0ffee00c0ffee00", Transaction: id, Branch: 1, Service: "shop",
				Term: 1, Shards: 1, Operations: operations, Count: 1, Digest: participant.Digest(operations),
			})
			if err != nil || v.Vote != want {
				t.Fatalf("prepare %s: %+v, %v; want %s", commands, v, err, want)
			}
			return id
		}
		commitWithRelease := func(id string) {
			t.Helper()
			command(t.Context(), t, old, id, "agent", "finish", "--kind", "redis", "--dsn", server.DSN(0), "--coordinator", nowhere, "--force", "--commit", id)
		}

		const read, write = `{"op":"get","key":"open"},`, `{"op":"set","key":"open","value":"0"}`
		first := prepare(read+`{"op":"add","key":"quota","by":2,"ttl":"1h"},{"op":"add","key":"quota","by":3,"exists":true}`, "yes")
		second := prepare(read+`{"op":"add","key":"orders","by":1}`, "yes")
		commitWithRelease(first)
		if quota, ttl := client.Get(t.Context(), "quota").Val(), client.TTL(t.Context(), "quota").Val(); quota != "5" || ttl <= 0 || ttl > time.Hour {
			t.Errorf("the quota is %q with the time to live %s, want 5 with up to an hour", quota, ttl)
		}
		prepare(write, "no") // the second reader is still prepared
		commitWithRelease(second)
		prepare(write, "yes")
		if left, err := client.ZCard(t.Context(), "assent:readers").Result(); err != nil || left != 0 {
			t.Errorf("%d entries of ended readers are left, %v", left, err)
		}
	})
}
