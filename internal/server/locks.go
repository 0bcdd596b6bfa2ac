package server

import (
	"context"
	"fmt"
	"strconv"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/lock"
	"github.com/assent-tx/assent/internal/reason"
	"github.com/assent-tx/assent/internal/server/rest"
	"github.com/assent-tx/assent/internal/wire"
)

func listLocks(s *Server, ctx context.Context, r *request) (any, error) {
	waited, err := r.flag("waited")
	if err != nil {
		return nil, err
	}
	size, err := r.pageSize(&s.limits)
	if err != nil {
		return nil, err
	}
	q := wire.LockQuery{Service: r.query.Get("service"), Key: r.query.Get("key"), Waited: waited, PageSize: size, PageToken: r.query.Get("page_token")}
	if err := s.limits.lockQuery(&q); err != nil {
		return nil, err
	}
	page, err := s.coordinator.Locks(ctx, q)
	if err != nil {
		return nil, err
	}
	return locksJSON(&page), nil
}

func (v *transactionService) ListLocks(ctx context.Context, r *assentv1.ListLocksRequest) (*assentv1.ListLocksResponse, error) {
	if err := noUnknown(r, "the request"); err != nil {
		return nil, err
	}
	q := wire.LockQuery{Service: r.GetService(), Key: r.GetKey(), Waited: r.GetWaited(), PageSize: int(r.GetPageSize()), PageToken: r.GetPageToken()}
	if err := v.s.limits.lockQuery(&q); err != nil {
		return nil, err
	}
	page, err := v.s.coordinator.Locks(ctx, q)
	if err != nil {
		return nil, err
	}
	out := &assentv1.ListLocksResponse{NextPageToken: page.NextPageToken}
	owners := func(list []wire.LockHolder) (out []*assentv1.LockOwner) {
		for _, h := range list {
			out = append(out, &assentv1.LockOwner{Transaction: h.Transaction, Mode: h.Mode, Age: timestamp(h.Age), Since: timestamp(h.Since)})
		}
		return out
	}
	for i := range page.Locks {
		l := &page.Locks[i]
		out.Locks = append(out.Locks, &assentv1.LockInfo{Service: l.Service, Key: l.Key, Shard: l.Shard, Holders: owners(l.Holders), Waiters: owners(l.Waiters)})
	}
	return out, nil
}

func (l *Limits) lockQuery(q *wire.LockQuery) error {
	if q.Service != "" {
		if err := wire.CheckServiceName(q.Service); err != nil {
			return reason.InField(err, "service")
		}
	}
	if q.Key != "" {
		if q.Service == "" {
			return reason.InField(reason.New(reason.InvalidField, "also specify the service", "a key requires a service"), "key")
		}
		if err := lock.CheckKey(q.Key); err != nil && q.Key != wire.WholeService {
			return reason.InField(reason.New(reason.InvalidKey, "specify the key as it was declared; '/' is the whole service", "%v", err), "key")
		}
	}
	if q.PageSize < 0 || q.PageSize > l.MaxPageSize {
		return reason.InField(reason.New(reason.InvalidField, "1 to "+strconv.Itoa(l.MaxPageSize), "%d is out of range", q.PageSize), "page_size")
	}
	if q.PageToken != "" {
		if _, err := wire.ParseLockPlace(q.PageToken); err != nil {
			return reason.InField(err, "page_token")
		}
	}
	return nil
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

func listDeadlocks(s *Server, ctx context.Context, _ *request) (any, error) {
	list, err := s.coordinator.Deadlocks(ctx)
	if err != nil {
		return nil, err
	}
	return deadlocksJSON(list), nil
}

func (v *transactionService) ListDeadlocks(ctx context.Context, r *assentv1.ListDeadlocksRequest) (*assentv1.ListDeadlocksResponse, error) {
	if err := noUnknown(r, "the request"); err != nil {
		return nil, err
	}
	list, err := v.s.coordinator.Deadlocks(ctx)
	if err != nil {
		return nil, err
	}
	out := &assentv1.ListDeadlocksResponse{}
	for i := range list {
		d := &list[i]
		m := &assentv1.Deadlock{At: timestamp(d.At), Shard: d.Shard, Victim: d.Victim, Restarted: d.Restarted}
		for _, w := range d.Cycle {
			m.Cycle = append(m.Cycle, &assentv1.DeadlockWait{Transaction: w.Transaction, Service: w.Service, Key: w.Key, Mode: w.Mode, WaitsFor: w.WaitsFor})
		}
		out.Deadlocks = append(out.Deadlocks, m)
	}
	return out, nil
}

func deadlocksJSON(list []wire.Deadlock) *rest.DeadlockList {
	out := &rest.DeadlockList{Deadlocks: make([]rest.Deadlock, len(list))}
	for i := range list {
		d := &list[i]
		out.Deadlocks[i] = rest.Deadlock{At: rest.TimeOf(d.At), Shard: d.Shard, Victim: d.Victim, Restarted: d.Restarted, Cycle: make([]rest.DeadlockWait, len(d.Cycle))}
		for j, w := range d.Cycle {
			out.Deadlocks[i].Cycle[j] = rest.DeadlockWait(w)
		}
	}
	return out
}

func locksOfOperation(list []*assentv1.Lock, operation int) ([]rest.LockBody, error) {
	if len(list) == 0 {
		return nil, nil
	}
	out := make([]rest.LockBody, len(list))
	for i, l := range list {
		at := fmt.Sprintf("operations[%d].locks[%d]", operation, i)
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
			"segments separated by '/', UTF-8 in NFC without control characters, no empty, '.' or '..' segment, at most 256 bytes and 16 segments; lock a range through its parent segment; \"/\" is the whole service",
			"%v", err), at+".key")
	}
	d := wire.DeclaredLock{Key: b.Key}
	switch b.Mode {
	case "", "exclusive":
		d.Mode = wire.Exclusive
	case "shared":
		d.Mode = wire.Shared
	case "update":
		d.Mode = wire.Update
	default:
		return d, reason.InField(reason.NotOneOf(b.Mode, "exclusive", "shared", "update"), at+".mode")
	}
	return d, nil
}
