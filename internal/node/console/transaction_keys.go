package console

import (
	"html/template"
	"slices"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// stillLocked reports whether the transaction is known to hold the key.
func stillLocked(t *wire.Transaction, k *wire.ServiceLock) bool {
	return slices.Contains(t.LockedServices, k.Service)
}

func keyName(k *wire.ServiceLock) string {
	if k.Key == wire.WholeService {
		return "all of " + k.Service
	}
	return k.Service + "/" + k.Key
}

// fewKeys is the number of locked keys that a row names.
const fewKeys = 3

// RowKeys returns the lines about keys that the transaction's row shows. They name the keys that are locked, first those
// at the service that keeps the transaction waiting. Otherwise the first key identifies a row that has no labels.
func (s statusSummary) RowKeys() []string {
	var awaited, others []string
	for i := range s.Keys {
		switch k := &s.Keys[i]; {
		case !stillLocked(s.Transaction, k):
		case s.Awaited != nil && s.Awaited.Service == k.Service:
			awaited = append(awaited, "locks "+keyName(k))
		default:
			others = append(others, "locks "+keyName(k))
		}
	}
	if locked := slices.Concat(awaited, others); len(locked) > fewKeys {
		return append(locked[:fewKeys], "and "+number(len(locked)-fewKeys)+" more")
	} else if len(locked) > 0 {
		return locked
	}
	if at := slices.IndexFunc(s.Keys, func(k wire.ServiceLock) bool { return k.Key != wire.WholeService }); at >= 0 && len(s.Labels) == 0 {
		return []string{keyName(&s.Keys[at])}
	}
	return nil
}

type keyRow struct {
	wire.ServiceLock
	State template.HTML // empty if it is not known
}

// keyRows returns the keys of a transaction's page, those that are locked first.
func keyRows(t *wire.Transaction) []keyRow {
	var locked, others []keyRow
	for _, k := range t.Keys {
		switch {
		case stillLocked(t, &k):
			locked = append(locked, keyRow{k, badge("wait care", "Locked")})
		case len(t.LockedServices) > 0 || !t.Ended.IsZero():
			others = append(others, keyRow{k, badge("done", "Released")})
		case t.WaitsFor != nil && t.WaitsFor.Key == k.Service+"/"+k.Key:
			others = append(others, keyRow{k, badge("wait", "Waits for it")})
		default:
			others = append(others, keyRow{ServiceLock: k})
		}
	}
	return slices.Concat(locked, others)
}
