package reach

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/node/rm/queue"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

//tiers:race
func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// network is a Transport whose hosts behave as their names say.
type network struct {
	queue.Transport
	connections atomic.Int32
}

func (n *network) Reach(ctx context.Context, u *url.URL) error {
	first := n.connections.Add(1) == 1
	switch {
	case u.Host == "up", u.Host == "overloaded" && first:
		return nil
	case u.Host == "slow":
		time.Sleep(slowAfter)
		return nil
	case u.Host == "silent":
		<-ctx.Done()
	}
	return errors.New("no connection")
}

func instancesAt(hosts ...string) *rm.Endpoint {
	e := &rm.Endpoint{}
	for _, host := range hosts {
		e.Instances = append(e.Instances, rm.Instance{Name: host, Endpoint: rm.Endpoint{CommitURL: "http://" + host}})
	}
	return e
}

func TestProbeReportsTheBestInstance(t *testing.T) {
	split := &rm.Endpoint{CommitURL: "http://up", Actions: map[string]rm.Action{"send": {DoURL: "http://down"}}}
	var many []string
	for i := range 100 {
		many = append(many, fmt.Sprint("down-", i))
	}
	for _, c := range []struct {
		name     string
		endpoint *rm.Endpoint
		action   string
		want     wire.Reachability
	}{
		{"one instance is up", instancesAt("silent", "down", "up"), "", wire.Reachable},
		{"none is up", instancesAt("silent", "down"), "", wire.Unreachable},
		{"many are down", instancesAt(many...), "", wire.Unreachable},
		{"one is slow", instancesAt("slow", "silent"), "", wire.Unsteady},
		{"it is overloaded", instancesAt("overloaded"), "", wire.Unsteady},
		{"one is in this process", instancesAt("down", "here"), "", wire.Reachable},
		{"the participant", split, "", wire.Reachable},
		{"an action elsewhere", split, "send", wire.Unreachable},
		{"an unknown action", split, "other", ""},
		{"an unknown service", nil, "", ""},
	} {
		bubble.Test(t, func(t *testing.T) {
			n := &network{}
			m := NewMonitor(n, func(url string) bool { return url == "http://here" })
			got, err := m.Probe(t.Context(), c.endpoint, c.action)
			if got != c.want || (err != nil) != (got == wire.Unreachable) || n.connections.Load() > maxServers {
				t.Errorf("%s: %q, %v after %d connections; want %q", c.name, got, err, n.connections.Load(), c.want)
			}
		})
	}
}

func TestSilentTargetsTakeTurnsBusiestFirst(t *testing.T) {
	const services, limit = 320, 16
	m, busy := NewMonitor(nil, nil), wire.Target{Service: "7"}
	seen := map[wire.Target]bool{}
	m.record(busy, false)
	for round := range services / limit {
		for i := range services {
			m.record(wire.Target{Service: fmt.Sprint(i)}, false)
		}
		suspects := m.Suspects(time.Now(), limit, nil)
		if len(suspects) != limit || round == 0 && suspects[0] != busy {
			t.Fatalf("round %d: %v", round, suspects)
		}
		for _, target := range suspects {
			seen[target] = true
		}
	}
	if len(seen) != services {
		t.Errorf("%d of %d services had a turn", len(seen), services)
	}
}

func TestResponseEndsASilence(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		m, began := NewMonitor(nil, nil), time.Now()
		silent, busy := wire.Target{Service: "silent"}, wire.Target{Service: "busy"}
		m.record(silent, false)
		m.record(busy, false)
		time.Sleep(time.Second)
		m.record(busy, true)
		m.record(busy, false)
		if !m.SilentSince(silent, began) || m.SilentSince(busy, began) {
			t.Error("only the service without a response should be silent")
		}
		if got := m.Suspects(began, 2, nil); !slices.Equal(got, []wire.Target{silent}) {
			t.Errorf("suspects: %v", got)
		}
	})
}
