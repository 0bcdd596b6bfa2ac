package driver

import (
	"fmt"
	"testing"

	"github.com/assent-tx/assent/internal/core/dispatch"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/evidence"
)

func TestPoolsAreSummedForEachServer(t *testing.T) {
	pool := func(service, server string, size int) servicePool {
		return servicePool{evidence.Pool{Server: server, Size: size, ServerLimit: 100}, service}
	}
	a, b := pool("a", "one", 32), pool("b", "one", 32)
	for name, c := range map[string]struct {
		pools []servicePool
		want  string
	}{
		"one database on three nodes": {[]servicePool{a, a, a}, "[]"},
		"exactly the limit":           {[]servicePool{a, pool("b", "one", 68)}, "[]"},
		"two servers":                 {[]servicePool{a, a, a, pool("b", "two", 32)}, "[]"},
		"services without a pool":     {[]servicePool{a, {service: "b"}, pool("c", "", 500)}, "[]"},
		"two databases on two nodes":  {[]servicePool{a, a, b, b, pool("c", "two", 32)}, "[{Services:[a b] Pools:4 Connections:128 Limit:100}]"},
	} {
		if got := fmt.Sprintf("%+v", oversized(c.pools)); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

// A replaced instance stays registered for minutes, but has no connections.
func TestPoolOfAStoppedInstanceIsForgotten(t *testing.T) {
	var files operationsFiles
	call, pool := &rm.Call{
		Only: []string{"old"}, Request: dispatch.Request{Generation: 1},
	}, evidence.Pool{Server: "one", Size: 32, ServerLimit: 100}
	files.record(call, &rm.Result{Kind: rm.Known, Instance: "old", Evidence: &evidence.Report{Pool: pool}})
	if got := files.of(1, "old").pool; got != pool {
		t.Fatalf("got %+v, want %+v", got, pool)
	}
	files.record(call, &rm.Result{Kind: rm.Indefinite, Undelivered: true})
	if got := files.of(1, "old").pool; got.Size != 0 {
		t.Errorf("a stopped instance still has %+v", got)
	}
}
