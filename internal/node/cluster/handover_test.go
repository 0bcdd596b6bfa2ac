//go:build integration

package cluster_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/node/findings"
	"github.com/assent-tx/assent/internal/node/replog"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// firewalled is a cluster whose nodes can be cut off from single services.
type firewalled struct {
	*world
	server    *httptest.Server // serves all services; the URL's path is the service's name
	hangs     atomic.Bool
	blocked   sync.Map // the keys have the type route
	delivered sync.Map // by service
	dials     atomic.Int64
}

type route struct {
	from    *machine
	service string
}

// newFirewalled starts three nodes, and waits until leaders are balanced. older is how many of the nodes act like a
// version that cannot probe.
func newFirewalled(t *testing.T, shards uint32, older int) *firewalled {
	f := &firewalled{}
	f.server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		if f.hangs.Load() {
			<-r.Context().Done()
			return
		}
		f.delivered.Store(strings.TrimPrefix(r.URL.Path, "/"), true)
		w.Header().Set("Connection", "close") // only new connections can be blocked
	}))
	t.Cleanup(f.server.Close)
	f.world = newCalmWorld(t, shards)
	for i := range 3 {
		m := f.add(fmt.Sprint("n", i+1))
		m.election = 8000 // a busy machine must not cause an election
		if i < older {
			m.lacks = []string{"probe"}
		}
		m.change = func(c *node.Config) {
			c.Cluster.ProbeEvery = 25 * time.Millisecond
			c.Calls.Proxy = func(u *url.URL) (*url.URL, error) {
				f.dials.Add(1)
				if _, blocked := f.blocked.Load(route{m, strings.TrimPrefix(u.Path, "/")}); blocked {
					return nil, errors.New("blocked")
				}
				return nil, nil
			}
		}
	}
	f.openAll()
	if t.Failed() {
		t.FailNow()
	}
	f.awaitNoIsolation()
	for shard := range shards {
		f.elect(f.members[shard%3], shard)
	}
	f.awaitAllReady()
	f.awaitBalance()
	return f
}

// awaitNoIsolation waits until every node knows that the others reach it. With probes this frequent, the node that
// starts last may count as isolated for a while, and would hand its shards over.
func (f *firewalled) awaitNoIsolation() {
	f.t.Helper()
	type status struct {
		Reaches []string
		Faults  []json.RawMessage
	}
	exchange := func(from, to *machine, body []byte) ([]byte, error) {
		return from.Port.Call(f.t.Context(), to.Log.Identity().Member, "status", body)
	}
	for range 2 { // a node may confirm a fault until the first pass has given it every status
		for _, m := range f.members {
			f.await(m.name+" reaches the others and has no fault", func() bool {
				var s status
				body, err := exchange(f.other(m), m, []byte("{}"))
				if err != nil || json.Unmarshal(body, &s) != nil || len(s.Reaches) < 2 || len(s.Faults) > 0 {
					return false
				}
				for _, to := range f.members {
					if to == m {
						continue
					}
					if _, err := exchange(m, to, body); err != nil {
						return false
					}
				}
				return true
			})
		}
	}
}

// elect starts a shard's first election at m, so that the test need not wait for the election timeout.
func (f *firewalled) elect(m *machine, shard uint32) {
	f.t.Helper()
	voter := f.other(m)
	id := voter.Log.Identity().Member
	f.await("a quorum can vote", func() bool { return m.Log.Participate() && voter.Log.Participate() })
	// This does nothing if the timeout has already started an election.
	m.Log.Campaign(f.t.Context(), id, replog.Candidacy{Shard: shard, Term: 1}, map[string]replog.Verdict{id: replog.Support})
}

func (f *firewalled) led(m *machine) (shards []uint32) {
	for i := range f.shards {
		if m.leads(i) {
			shards = append(shards, i)
		}
	}
	return shards
}

func (f *firewalled) awaitBalance() {
	f.t.Helper()
	f.await("leaders are balanced", func() bool {
		return !slices.ContainsFunc(f.members, func(m *machine) bool { return len(f.led(m)) < int(f.shards)/3 })
	})
}

func (f *firewalled) block(service string, nodes ...*machine) {
	for _, m := range nodes {
		f.blocked.Store(route{m, service}, true)
	}
}

// send registers a service, and commits a message that the shard's leader retries until it is delivered.
func (f *firewalled) send(shard uint32, service string) {
	f.t.Helper()
	spec := wire.ServiceSpec{Name: service, Actions: []wire.Action{{Name: "send", DoURL: f.server.URL + "/" + service, Timeout: 100 * time.Millisecond}}}
	f.await("the service is registered", func() bool {
		_, err := f.members[0].PutService(f.t.Context(), spec)
		return err == nil
	})
	id := driver.NewID().WithHome(shard, f.shards).String()
	op := wire.Operation{Service: service, Action: "send", Payload: []byte("1")}
	f.await("the message is accepted", func() bool {
		_, err := f.members[0].Submit(f.t.Context(), wire.Submission{ID: id, Operations: []wire.Operation{op}, Wait: wire.WaitDecided})
		return err == nil
	})
}

func (f *firewalled) awaitDelivery(service string) {
	f.t.Helper()
	f.await("the message is delivered", func() bool {
		_, delivered := f.delivered.Load(service)
		return delivered
	})
}

func (f *firewalled) terms() (terms []uint64) {
	for i := range f.shards {
		terms = append(terms, f.leader(i).Driver.Shard(i).Term)
	}
	return terms
}

// expectTerms waits until the nodes have made the given number of further dials to services. It then checks that the
// shards' Raft terms equal want, which shows that no leader has changed.
func (f *firewalled) expectTerms(want []uint64, dials int64) {
	f.t.Helper()
	start := f.dials.Load()
	for n := range dials { // wait for each dial separately, so that a slow machine does not time out
		f.await("the nodes keep probing", func() bool { return f.dials.Load() > start+n })
	}
	if got := f.terms(); !slices.Equal(got, want) {
		f.t.Errorf("the terms went from %v to %v", want, got)
	}
}

// awaitImpaired waits until every node reports these nodes as impaired, and has no other finding.
func (w *world) awaitImpaired(nodes ...*machine) {
	w.t.Helper()
	var want []string
	for _, m := range nodes {
		want = append(want, "node_impaired "+m.name)
	}
	slices.Sort(want)
	for _, m := range w.members {
		w.await(fmt.Sprintf("%s finds only %q", m.name, want), func() bool {
			var got []string
			for _, f := range findings.NewCache(m).Get().Findings {
				if f.Severity != findings.Notice && f.Kind != findings.LogSlow { // other tests share the disk
					got = append(got, string(f.Kind)+" "+f.Subject)
				}
			}
			slices.Sort(got)
			return slices.Equal(got, want)
		})
	}
}

func TestLeaderCutOffFromAServiceHandsOverUntilItHeals(t *testing.T) {
	for name, c := range map[string]struct{ older, cutOff int }{
		"one node":            {0, 1},
		"two nodes":           {0, 2},
		"a peer cannot probe": {1, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFirewalled(t, 3, c.older)
			cutOff := f.members[3-c.cutOff:]
			f.block("mail", cutOff...)
			f.send(f.led(cutOff[0])[0], "mail")
			f.awaitDelivery("mail")
			for _, m := range cutOff {
				f.await(m.name+" leads nothing", func() bool {
					return len(f.led(m)) == 0 && m.exported(findings.NodeImpaired) == 1
				})
			}
			f.awaitImpaired(cutOff...)
			f.expectTerms(f.terms(), 300)

			f.blocked.Clear()
			f.awaitImpaired()
			f.awaitBalance()
		})
	}
}

func TestServicesThatFailForAllCauseNoHandover(t *testing.T) {
	t.Parallel()
	f := newFirewalled(t, 1, 0)
	terms := f.terms()
	f.hangs.Store(true)
	f.send(0, "slow")
	for i := range 20 { // more than fit in a round of probes
		service := fmt.Sprint("down-", i)
		f.block(service, f.members...)
		f.send(0, service)
	}
	for range 10 { // each call to the slow service lasts several rounds
		for _, service := range []string{"down-0", "slow"} {
			if _, err := f.members[0].Wake(t.Context(), service); err != nil {
				t.Fatal(err)
			}
		}
	}
	f.expectTerms(terms, 1)

	// Services that are down for every node must not hide a fault that only the leader has.
	f.hangs.Store(false)
	f.block("mail", f.leader(0))
	f.send(0, "mail")
	f.awaitDelivery("mail")
}

func TestLeadershipSettlesIfEachNodeLacksAnotherService(t *testing.T) {
	t.Parallel()
	f := newFirewalled(t, 1, 0)
	for round := range 3 {
		leader := f.leader(0)
		service := "not-for-" + leader.name
		f.block(service, leader)
		f.send(0, service)
		if round < 2 {
			f.awaitDelivery(service)
		}
	}
	terms := f.terms()
	f.awaitImpaired(f.members...)
	f.expectTerms(terms, 900)
}

func TestImpairedLeaderDoesNotHandOverToDrainedNodes(t *testing.T) {
	t.Parallel()
	f := newFirewalled(t, 1, 0)
	leader, terms := f.leader(0), f.terms()
	for _, m := range f.members {
		if _, err := leader.DrainMember(t.Context(), m.name, m != leader); err != nil {
			t.Fatal(err)
		}
	}
	f.block("mail", leader)
	f.send(0, "mail")
	f.awaitImpaired(leader)
	f.expectTerms(terms, 100)
	if _, err := leader.DrainMember(t.Context(), f.other(leader).name, false); err != nil {
		t.Fatal(err)
	}
	f.awaitDelivery("mail")
}
