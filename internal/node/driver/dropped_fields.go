package driver

import (
	"maps"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// droppedFields remembers, for each action, the latest message whose handler did not know all its fields.
type droppedFields struct {
	mu     sync.Mutex
	latest map[[2]string]wire.DroppedFields // by service and action
}

func (d *droppedFields) note(service, action string, tokens []string) {
	fields := strings.Join(tokens, ", ")
	if decoded, err := url.PathUnescape(fields); err == nil { // a token may be cut within an escape
		fields = rm.Printable(decoded, rm.MaxReasonBytes)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.latest == nil {
		d.latest = map[[2]string]wire.DroppedFields{}
	}
	d.latest[[2]string{service, action}] = wire.DroppedFields{Service: service, Action: action, Fields: fields, At: time.Now()}
}

// report returns the most recent drops, for wire.Vitals.
func (d *droppedFields) report() []wire.DroppedFields {
	d.mu.Lock()
	defer d.mu.Unlock()
	maps.DeleteFunc(d.latest, func(_ [2]string, f wire.DroppedFields) bool { return time.Since(f.At) > wire.DroppedFieldsWindow })
	all := slices.SortedFunc(maps.Values(d.latest), func(a, b wire.DroppedFields) int { return b.At.Compare(a.At) })
	return all[:min(len(all), maxProblemsOfKind)]
}
