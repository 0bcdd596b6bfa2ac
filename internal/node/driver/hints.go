package driver

import (
	"log/slog"
	"strconv"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// hintEvery is the minimum interval between log lines about one service's operations without keys.
const hintEvery = time.Minute

// hints rate-limits log lines about operations that lock a whole service because they declare no keys.
type hints struct {
	mu   sync.Mutex
	last map[string]time.Time // when the line was last logged, for each registered service
}

func (h *hints) due(service string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	if last, logged := h.last[service]; logged && now.Sub(last) < hintEvery {
		return false
	}
	if h.last == nil {
		h.last = map[string]time.Time{}
	}
	h.last[service] = now
	return true
}

func (h *hints) forget(service string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.last, service)
}

// operationRef identifies an operation within a request, for error messages and logs.
type operationRef struct {
	id    txnid.ID
	step  *wire.Step // nil for a one-shot transaction
	index int        // position in the request's operations
}

func (p operationRef) String() string { return "operations[" + strconv.Itoa(p.index) + "]" }

// undeclared counts an operation that declares no lock keys. It also logs a hint, at most once per hintEvery for each
// service.
func (d *Driver) undeclared(service string, at operationRef) {
	d.metrics.undeclared(service)
	if !d.hints.due(service) {
		return
	}
	attrs := []any{slog.String("service", service), slog.String("transaction", at.id.String()), slog.String("operation", at.String())}
	switch {
	case at.step == nil:
	case at.step.Key != "":
		attrs = append(attrs, slog.String("step", at.step.Key))
	default:
		attrs = append(attrs, slog.Uint64("step", uint64(at.step.Number)))
	}
	d.log.Info("an operation without keys locks its whole service; "+
		"declare the keys that it uses under \"locks\" to let others run concurrently", attrs...)
}
