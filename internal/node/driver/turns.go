package driver

import (
	"context"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/core/dispatch"
	"github.com/assent-tx/assent/internal/core/flow"
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/node/rm/queue"
)

// This file connects the pacers of a service with a declared rate, one in each node's call queue, to the service's
// lender. The lender is on the node that leads the shard that the service's name selects. Package flow has the rules.

// rateLimiter is implemented by an rm.Caller that keeps to declared rates.
type rateLimiter interface {
	SetRate(service string, callsPerSecond float64, lender queue.Lender)
	Forecast(c *rm.Call) flow.Forecast
}

// TurnRequest is a node's request for turns. It is sent between nodes.
type TurnRequest struct {
	Shard   uint32           `json:"shard"`
	Service string           `json:"service"`
	Node    string           `json:"node"`
	Request flow.LoanRequest `json:"ask"`
}

// lenders has the schedules of the services whose turns this node has lent.
type lenders struct {
	mu        sync.Mutex
	byService map[string]*flow.Lender
}

// setRate applies a service's declared rate. 0 means that it has none, or was removed.
func (d *Driver) setRate(service string, callsPerSecond float64) {
	if p, ok := d.caller.(rateLimiter); ok {
		p.SetRate(service, callsPerSecond, clusterLender{d})
	}
	if callsPerSecond == 0 {
		d.lenders.mu.Lock()
		defer d.lenders.mu.Unlock()
		delete(d.lenders.byService, service)
	}
}

// withTurns adds how long the work would wait at each of its services that has a declared rate.
func (d *Driver) withTurns(demand shard.Demand) shard.Demand {
	p, paces := d.caller.(rateLimiter)
	reg := d.registry.Load()
	for _, l := range demand.Lanes {
		e := reg.find(l.Service)
		if !paces || e == nil || e.service.CallsPerSecond == 0 {
			continue
		}
		if demand.Turns == nil {
			demand.Turns = map[shard.Lane]flow.Forecast{}
		}
		like := &rm.Call{Phase: rm.Prepare, Identity: e.service.Identity, Request: dispatch.Request{Service: l.Service}}
		if a := e.service.Action(l.Action); a != nil {
			like.Phase, like.Unrecorded = rm.Do, !a.Tombstone
		}
		demand.Turns[l] = p.Forecast(like)
	}
	return demand
}

// LendTurns responds to a node's request for turns. This node must lead the request's shard. The shard's loop and log are
// not involved, so a busy shard delays no turn.
func (d *Driver) LendTurns(_ context.Context, q TurnRequest) (flow.Loan, error) {
	if q.Shard >= d.cfg.Shards || !d.runners[q.Shard].health().Leading {
		return flow.Loan{}, shard.NotLeader(q.Shard)
	}
	all := &d.lenders
	all.mu.Lock()
	defer all.mu.Unlock()
	e := d.registry.Load().find(q.Service)
	if e == nil || e.service.CallsPerSecond == 0 { // one of the two nodes has yet to apply a change of the rate
		return flow.Loan{}, registryBehind()
	}
	if all.byService == nil {
		all.byService = map[string]*flow.Lender{}
	}
	if all.byService[q.Service] == nil {
		all.byService[q.Service] = &flow.Lender{}
	}
	return all.byService[q.Service].Lend(d.now().MonoUs, e.service.CallsPerSecond, q.Node, q.Request), nil
}

// clusterLender implements queue.Lender.
type clusterLender struct{ d *Driver }

// Lend implements queue.Lender.
func (b clusterLender) Lend(service string, ask flow.LoanRequest) (flow.Loan, error) {
	cfg := &b.d.cfg
	ctx, cancel := context.WithTimeout(context.Background(), flow.LoanTimeoutUs*time.Microsecond)
	defer cancel()
	q := TurnRequest{Shard: txn.LockShard(service, "", 1, cfg.Shards), Service: service, Node: cfg.Name, Request: ask}
	if cfg.Peers == nil {
		return b.d.LendTurns(ctx, q)
	}
	return cfg.Peers.LendTurns(ctx, q)
}

// Share implements queue.Lender.
func (b clusterLender) Share() flow.Share {
	share := flow.Share{Shards: len(b.d.runners)}
	for i, r := range b.d.runners {
		if !r.health().Leading {
			continue
		}
		if share.Led == 0 {
			share.First = i
		}
		share.Led++
	}
	return share
}
