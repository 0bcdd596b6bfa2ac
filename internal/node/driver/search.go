package driver

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/history"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// HistoryParts provides each shard's part of a search or an export.
type HistoryParts interface {
	SearchAt(ctx context.Context, at uint32, q wire.SearchQuery) (wire.SearchPart, error)
	ExportAt(ctx context.Context, at uint32, q wire.ExportRange) (wire.ExportPart, error)
	// HistoryID returns the cluster and incarnation within which the numbers of archived records are valid. A restore
	// begins a new incarnation, and restarts the numbering.
	HistoryID() (cluster string, incarnation uint64)
}

// searchedAtOnce is how many shards one search queries concurrently.
const searchedAtOnce = 8

// Search returns a page of the live and archived transactions that match a query.
func (l Lists) Search(ctx context.Context, q wire.SearchQuery) (wire.SearchPage, error) {
	shards := l.Parts.Shards()
	if shards == 0 {
		return wire.SearchPage{}, wire.NotStarted()
	}
	size := pageSize(q.PageSize)
	q.PageSize = min(size, 2*size/int(shards)+10)
	parts, errs := make([]wire.SearchPart, shards), make([]error, min(shards, searchedAtOnce))
	search := func(worker uint32) {
		for at := worker; at < shards && errs[worker] == nil; at += searchedAtOnce {
			parts[at], errs[worker] = l.Parts.SearchAt(ctx, at, q)
		}
	}
	var others sync.WaitGroup
	for worker := uint32(1); worker < uint32(len(errs)); worker++ {
		others.Go(func() { search(worker) })
	}
	search(0)
	others.Wait()
	if err := cmp.Or(errs...); err != nil {
		return wire.SearchPage{}, err
	}
	all := wire.MergeParts(parts, size, q.Newest)
	return wire.SearchPage{
		TransactionPage: wire.TransactionPage{Transactions: all.Transactions, NextPageToken: all.Through},
		History:         all.History,
	}, nil
}

// SearchAt returns one shard's part of a search. It reads memory before the archive, so a transaction that moves to the
// archive in between is found twice rather than not at all.
func (d *Driver) SearchAt(ctx context.Context, at uint32, q wire.SearchQuery) (wire.SearchPart, error) {
	q.PageSize = pageSize(q.PageSize)
	f, err := history.NewFilter(q, time.Now())
	if err != nil {
		return wire.SearchPart{}, err
	}
	list := q.ListQuery
	if q.Key != "" {
		// In a search by lock key, q.Service only says which service the key belongs to. Do not require a branch at
		// that service, because a transaction can lock the key without one.
		list.Service = ""
	}
	var live, archived wire.SearchPart
	if live.Transactions, err = d.transactionsAt(ctx, at, list, f.After(), f); err != nil {
		return wire.SearchPart{}, err
	}
	if store := d.cfg.History; store != nil {
		if archived, err = store.Search(ctx, at, f); err != nil {
			return wire.SearchPart{}, err
		}
	}
	archived.History = d.runners[at].coverage(archived.History)
	return wire.MergeParts([]wire.SearchPart{live, archived}, q.PageSize, q.Newest), nil
}

// searchWithInherited is like SearchAt, but also searches the history from before the cluster grew. That history has
// the transactions of all shards, so the query must match only those of shard at, as an idempotency key does.
func (d *Driver) searchWithInherited(ctx context.Context, at uint32, q wire.SearchQuery) (wire.SearchPart, error) {
	q.PageSize = pageSize(q.PageSize)
	own, err := d.SearchAt(ctx, at, q)
	store := d.cfg.History
	if err != nil || store == nil || !store.Inherits(at) {
		return own, err
	}
	f, err := history.NewFilter(q, time.Now())
	if err != nil {
		return wire.SearchPart{}, err
	}
	inherited, err := store.Search(ctx, 0, f)
	return wire.MergeParts([]wire.SearchPart{own, inherited}, q.PageSize, q.Newest), err
}

// narrow removes the transactions of an index page that cannot match a search, to save the shard's loop that work.
// beyond is true if the page has gone past the search's range of ids.
func (x *index) narrow(found []*txn.Txn, f *history.Filter) (left []*txn.Txn, beyond bool) {
	x.reading.Lock()
	defer x.reading.Unlock()
	var text []byte
	return slices.DeleteFunc(found, func(t *txn.Txn) bool {
		if !f.Within(t.ID) {
			beyond = true
			return true
		}
		if f.IDSuffix != "" {
			text = t.ID.Append(text[:0])
			if string(text[len(text)-len(f.IDSuffix):]) != f.IDSuffix {
				return true
			}
		}
		if !f.MatchesLabels(t.Labels.All(), t.IdempotencyKey) {
			return true
		}
		// The keys of an active transaction may be changing, and only the loop may read them.
		return f.Key != "" && x.changing[t.ID].Status != txn.Active && !hasKey(t, f.Key)
	}), beyond
}

// hasKey reports whether wanted is among a transaction's lock keys, at any service.
func hasKey(t *txn.Txn, wanted string) bool {
	for path := range t.Keys.All() {
		if _, key, _ := strings.Cut(path, "/"); cmp.Or(key, wire.WholeService) == wanted {
			return true
		}
	}
	return false
}
