package console

import (
	"html/template"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// stillLocked reports whether the transaction is known to hold the key. A decided transaction releases the keys of each
// service once that service has acknowledged the decision.
func stillLocked(t *wire.Transaction, k *wire.ServiceLock) bool {
	return t.State == wire.TxnPreparing || slices.Contains(t.LockedServices, k.Service)
}

func keyName(k *wire.ServiceLock) string {
	if k.Key == wire.WholeService {
		return "all of " + k.Service
	}
	return k.Service + "/" + k.Key
}

// RowKeys returns the keys that the transaction's row shows. If a service keeps it waiting, they are those that stay
// locked there. Otherwise the first key identifies a row that has no labels.
func (s statusSummary) RowKeys() string {
	var locked []string
	for i := range s.Keys {
		k := &s.Keys[i]
		if stillLocked(s.Transaction, k) && (s.Terminal() || s.Awaited != nil && s.Awaited.Service == k.Service) {
			locked = append(locked, keyName(k))
		}
	}
	if len(locked) > 0 {
		return "locks " + strings.Join(locked, ", ")
	}
	if at := slices.IndexFunc(s.Keys, func(k wire.ServiceLock) bool { return k.Key != wire.WholeService }); at >= 0 && len(s.Labels) == 0 {
		return keyName(&s.Keys[at])
	}
	return ""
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
