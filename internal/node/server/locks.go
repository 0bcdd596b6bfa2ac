package server

import (
	"context"
	"fmt"
	"net/http"
	"strconv"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/node/auth/access"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

type lockCoordinator interface {
	Locks(ctx context.Context, q wire.LockQuery) (wire.LockPage, error)
	Deadlocks(ctx context.Context) ([]wire.Deadlock, error)
}

var lockMethods = []method{
	{
		name: "ListLocks", rule: needs(access.Read), verb: http.MethodGet, pattern: "/v1/locks",
		query: []string{"service", "key", "waited", "page_size", "page_token"},
		serve: bind(lockQueryOfURL, lockQueryOfMessage, (*Server).listLocks, locksJSON, locksProto),
	},
	{
		name: "ListDeadlocks", rule: needs(access.Read), verb: http.MethodGet, pattern: "/v1/deadlocks",
		serve: bind(noBody, noFields[*assentv1.ListDeadlocksRequest], (*Server).listDeadlocks, deadlocksJSON, deadlocksProto),
	},
}

func lockQueryOfURL(r *request) (q wire.LockQuery, err error) {
	q = wire.LockQuery{Service: r.query.Get("service"), Key: r.query.Get("key"), PageToken: r.query.Get("page_token")}
	if q.Waited, err = r.flag("waited"); err != nil {
		return q, err
	}
	q.PageSize, err = r.pageSize()
	return q, err
}

func lockQueryOfMessage(m *assentv1.ListLocksRequest) (wire.LockQuery, error) {
	return wire.LockQuery{
		Service:   m.GetService(),
		Key:       m.GetKey(),
		Waited:    m.GetWaited(),
		PageSize:  int(m.GetPageSize()),
		PageToken: m.GetPageToken(),
	}, nil
}

func (s *Server) listLocks(ctx context.Context, _ params, q wire.LockQuery) (wire.LockPage, error) {
	if err := s.limits.checkLockQuery(&q); err != nil {
		return wire.LockPage{}, err
	}
	return s.coordinator.Locks(ctx, q)
}

// checkKeyFilter validates the key by which a list is filtered.
func checkKeyFilter(key string) error {
	if err := lock.CheckKey(key); err != nil && key != wire.WholeService {
		return reason.InField(reason.New(reason.InvalidKey, "specify the key as it was declared; '/' is the whole service", "%v", err), "key")
	}
	return nil
}

func (l *Limits) checkLockQuery(q *wire.LockQuery) error {
	if q.Service != "" {
		if err := wire.CheckServiceName(q.Service); err != nil {
			return reason.InField(err, "service")
		}
	}
	if q.Key != "" {
		if q.Service == "" {
			return reason.InField(reason.New(reason.InvalidField, "also specify the service", "a key requires a service"), "key")
		}
		if err := checkKeyFilter(q.Key); err != nil {
			return err
		}
	}
	if err := l.checkPageSize(q.PageSize); err != nil {
		return err
	}
	if q.PageToken != "" {
		if _, err := wire.ParseLockCursor(q.PageToken); err != nil {
			return reason.InField(err, "page_token")
		}
	}
	return nil
}

func (g *guard) Locks(ctx context.Context, q wire.LockQuery) (wire.LockPage, error) {
	c, err := g.allow(ctx, "ListLocks")
	if err != nil {
		return wire.LockPage{}, err
	}
	return g.next.Locks(c.all(ctx), q)
}

func locksJSON(p *wire.LockPage) *rest.LockList {
	out := &rest.LockList{Locks: make([]rest.LockInfo, len(p.Locks)), NextPageToken: p.NextPageToken}
	owners := func(list []wire.LockHolder) []rest.LockOwner {
		out := make([]rest.LockOwner, len(list))
		for i, h := range list {
			out[i] = rest.LockOwner{Transaction: h.Transaction, Mode: h.Mode, Age: rest.TimeOf(h.Age), Since: rest.TimeOf(h.Since)}
		}
		return out
	}
	for i := range p.Locks {
		l := &p.Locks[i]
		out.Locks[i] = rest.LockInfo{Service: l.Service, Key: l.Key, Shard: l.Shard, Holders: owners(l.Holders), Waiters: owners(l.Waiters)}
	}
	return out
}

func locksProto(page *wire.LockPage) *assentv1.ListLocksResponse {
	out := &assentv1.ListLocksResponse{NextPageToken: page.NextPageToken}
	owners := func(list []wire.LockHolder) (out []*assentv1.LockOwner) {
		for _, h := range list {
			out = append(out, &assentv1.LockOwner{Transaction: h.Transaction, Mode: h.Mode, Age: timestamp(h.Age), Since: timestamp(h.Since)})
		}
		return out
	}
	for i := range page.Locks {
		l := &page.Locks[i]
		out.Locks = append(out.Locks,
			&assentv1.LockInfo{Service: l.Service, Key: l.Key, Shard: l.Shard, Holders: owners(l.Holders), Waiters: owners(l.Waiters)})
	}
	return out
}

func (s *Server) listDeadlocks(ctx context.Context, _ params, _ none) ([]wire.Deadlock, error) {
	return s.coordinator.Deadlocks(ctx)
}

func (g *guard) Deadlocks(ctx context.Context) ([]wire.Deadlock, error) {
	c, err := g.allow(ctx, "ListDeadlocks")
	if err != nil {
		return nil, err
	}
	return g.next.Deadlocks(c.all(ctx))
}

func deadlocksJSON(list *[]wire.Deadlock) *rest.DeadlockList {
	out := &rest.DeadlockList{Deadlocks: make([]rest.Deadlock, len(*list))}
	for i, d := range *list {
		out.Deadlocks[i] = rest.Deadlock{
			At:        rest.TimeOf(d.At),
			Shard:     d.Shard,
			Victim:    d.Victim,
			Restarted: d.Restarted,
			Cycle:     make([]rest.DeadlockWait, len(d.Cycle)),
		}
		for j, w := range d.Cycle {
			out.Deadlocks[i].Cycle[j] = rest.DeadlockWait(w)
		}
	}
	return out
}

func deadlocksProto(list *[]wire.Deadlock) *assentv1.ListDeadlocksResponse {
	out := &assentv1.ListDeadlocksResponse{}
	for _, d := range *list {
		m := &assentv1.Deadlock{At: timestamp(d.At), Shard: d.Shard, Victim: d.Victim, Restarted: d.Restarted}
		for _, w := range d.Cycle {
			m.Cycle = append(m.Cycle,
				&assentv1.DeadlockWait{Transaction: w.Transaction, Service: w.Service, Key: w.Key, Mode: w.Mode, WaitsFor: w.WaitsFor})
		}
		out.Deadlocks = append(out.Deadlocks, m)
	}
	return out
}

func lockBodies(list []*assentv1.Lock, parent string) ([]rest.LockBody, error) {
	if len(list) == 0 {
		return nil, nil
	}
	out := make([]rest.LockBody, len(list))
	for i, l := range list {
		at := fmt.Sprintf("%s.locks[%d]", parent, i)
		if err := noUnknown(l, at); err != nil {
			return nil, err
		}
		mode, err := lockModes.read(l.GetMode(), at+".mode")
		if err != nil {
			return nil, err
		}
		out[i] = rest.LockBody{Key: l.GetKey(), Mode: mode}
	}
	return out, nil
}

func serviceLocks(list []*assentv1.ServiceLock) ([]rest.ServiceLockBody, error) {
	var out []rest.ServiceLockBody
	for i, l := range list {
		at := fmt.Sprintf("locks[%d]", i)
		if err := noUnknown(l, at); err != nil {
			return nil, err
		}
		mode, err := lockModes.read(l.GetMode(), at+".mode")
		if err != nil {
			return nil, err
		}
		out = append(out, rest.ServiceLockBody{Service: l.GetService(), Key: l.GetKey(), Mode: mode})
	}
	return out, nil
}

func (l *Limits) stepLocks(locks []rest.ServiceLockBody, keys int, s *wire.Step) error {
	s.Locks = make([]wire.ServiceLock, len(locks))
	for i := range locks {
		b, at := &locks[i], "locks["+strconv.Itoa(i)+"]"
		if err := wire.CheckServiceName(b.Service); err != nil {
			return reason.InField(err, at+".service")
		}
		declared, err := declaredLock(rest.LockBody{Key: b.Key, Mode: b.Mode}, at)
		if err != nil {
			return err
		}
		s.Locks[i] = wire.ServiceLock{Service: b.Service, DeclaredLock: declared}
	}
	if keys > l.MaxKeys && s.Refusal == nil {
		s.Refusal = reason.New(reason.TooManyKeys, "use several steps, or a parent key, which covers all keys below it",
			"the step declares %d keys; at most %d are allowed", keys, l.MaxKeys).Exceeds("locks", l.MaxKeys)
	}
	return nil
}

// declaredLock validates a key and its mode. at is the path of the enclosing field, for errors.
func declaredLock(b rest.LockBody, at string) (wire.DeclaredLock, error) {
	if err := lock.CheckKey(b.Key); err != nil && b.Key != wire.WholeService {
		return wire.DeclaredLock{}, reason.InField(reason.New(reason.InvalidKey,
			"segments separated by '/', UTF-8 in NFC without control characters, no empty, '.' or '..' segment, "+
				"at most 256 bytes and 16 segments; lock a range through its parent segment; \"/\" is the whole service",
			"%v", err), at+".key")
	}
	mode, err := parseLockMode(b.Mode)
	if err != nil {
		return wire.DeclaredLock{}, reason.InField(err, at+".mode")
	}
	return wire.DeclaredLock{Key: b.Key, Mode: mode}, nil
}

// parseLockMode parses the mode of a lock that a client names.
func parseLockMode(name string) (wire.LockMode, error) {
	switch name {
	case "", "exclusive":
		return wire.Exclusive, nil
	case "shared":
		return wire.Shared, nil
	case "update":
		return wire.Update, nil
	case "commute":
		return 0, reason.New(reason.InvalidField, "omit the lock, and have the service declare it for the operation",
			`only a service's declaration can name the mode "commute"`)
	}
	return 0, reason.NotOneOf(name, "exclusive", "shared", "update")
}
