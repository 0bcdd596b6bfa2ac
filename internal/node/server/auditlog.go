package server

import (
	"cmp"
	"errors"
	"io"
	"log/slog"
	"net"
	"sync/atomic"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"golang.org/x/time/rate"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/text/escape"
)

// loginLogInterval is the interval after which the login of a caller that is still active is logged again.
const loginLogInterval = time.Hour

// auditLog writes a JSON line for each login, rejection and operator action.
type auditLog struct {
	log  *slog.Logger
	seen *lru.Cache[origin, time.Time]

	// Each kind of event has its own budget, so that unauthenticated callers cannot crowd out the others.
	logins, services *budget
	rejections       map[reason.Code]*budget
}

type origin struct{ name, by, host string }

// budget limits the rate of log lines, so that callers cannot fill the disk.
type budget struct {
	*rate.Limiter
	omitted atomic.Int64 // lines dropped since the last one written
}

func newAuditLog(to io.Writer) *auditLog {
	lines := func(perSecond int) *budget {
		return &budget{Limiter: rate.NewLimiter(rate.Limit(perSecond), 100*perSecond)}
	}
	seen, _ := lru.New[origin, time.Time](maxTrackedIdentities) // fails only if size <= 0
	t := &auditLog{
		log: slog.New(slog.DiscardHandler), seen: seen, logins: lines(10), services: lines(10),
		rejections: map[reason.Code]*budget{
			reason.Unauthenticated:  lines(10),
			reason.PermissionDenied: lines(10),
			reason.NotOwner:         lines(10),
			reason.RateLimited:      lines(1),
		},
	}
	if to != nil {
		t.log = slog.New(slog.NewJSONHandler(escape.Writer(to), nil))
	}
	return t
}

// write logs an event, or drops it if b is exhausted. A nil b means no limit.
func (t *auditLog) write(b *budget, event string, c *caller, facts ...any) {
	if b != nil {
		if !b.Allow() {
			b.omitted.Add(1)
			return
		}
		if n := b.omitted.Swap(0); n > 0 {
			facts = append(facts, "omitted", n)
		}
	}
	t.log.Info("audit", append(
		[]any{"event", event, "identity", c.Name, "by", cmp.Or(c.By, "none"), "address", c.address, "method", c.method}, facts...)...)
}

func (t *auditLog) login(c *caller) {
	host, _, _ := net.SplitHostPort(c.address)
	from := origin{c.Name, c.By, host}
	if last, ok := t.seen.Peek(from); !ok || time.Since(last) >= loginLogInterval {
		t.seen.Add(from, time.Now())
		t.write(t.logins, "login", c)
	}
}

// rejection logs err if it is an authentication, authorization or rate limit error. It always returns err.
func (t *auditLog) rejection(c *caller, err error) error {
	if e, ok := errors.AsType[*reason.Error](err); ok && t.rejections[e.Code] != nil {
		t.write(t.rejections[e.Code], "refusal", c, "code", string(e.Code), "message", e.Message)
	}
	return err
}

// action logs an action. Failed actions are logged too, because they may have taken effect anyway.
func (t *auditLog) action(c *caller, target, justification string, err error, more ...any) {
	code := "OK"
	if err != nil {
		code = string(problemOf(err).err.Code)
	}
	var b *budget
	if !c.operates() {
		b = t.services
	}
	t.write(b, "action", c, append([]any{"target", target, "reason", cmp.Or(justification, c.reason), "code", code}, more...)...)
}
