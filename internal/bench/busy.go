package bench

import (
	"context"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"
)

const busyPath = "/busy"

// busyWorkload is an httpWorkload whose first service may be a bottleneck, and whose transactions may abort.
type busyWorkload struct {
	httpWorkload
	Bottleneck
}

// Bottleneck describes the first HTTP service.
type Bottleneck struct {
	ServiceTime time.Duration // of each call
	Workers     int           // calls that it serves at once, while the others queue; 0 means any number
	Hot         bool          // all transactions lock the same key
}

func (w *busyWorkload) start(ctx context.Context, b *run) error {
	if err := w.httpWorkload.start(ctx, b); err != nil || w.ServiceTime == 0 {
		return err
	}
	register := b.register
	if w.cfg.Actions {
		register = b.registerAction
	}
	return register(ctx, service(0), fmt.Sprintf("%s%s?ns=%d&workers=%d", w.parts.url, busyPath, w.ServiceTime, w.Workers), defaultLimits)
}

func (w *busyWorkload) operation(dst *strings.Builder, branch int, id string) string {
	key := w.httpWorkload.operation(dst, branch, id)
	if w.Hot && branch == 0 {
		return "hot"
	}
	return key
}

// audit does not wait for the rollbacks that overload causes.
func (w *busyWorkload) audit(ctx context.Context, transactions int) error {
	return auditEventually(ctx, func() error {
		a, err := w.parts.audit(ctx)
		if err == nil && a.InEffect != transactions*w.cfg.Branches {
			err = fmt.Errorf("%d branches are in effect after %d commits with %d each", a.InEffect, transactions, w.cfg.Branches)
		}
		return err
	})
}

// workerPool serves the calls to busyPath. The first call determines its size.
type workerPool struct {
	once sync.Once
	busy chan struct{}
}

// work occupies a worker for one call. Like most servers, it does so even if the caller has given up.
func (p *workerPool) work(query url.Values) {
	nanoseconds, _ := strconv.ParseInt(query.Get("ns"), 10, 64) // busyWorkload wrote both
	workers, _ := strconv.Atoi(query.Get("workers"))
	if workers > 0 {
		p.once.Do(func() { p.busy = make(chan struct{}, workers) })
		p.busy <- struct{}{}
		defer func() { <-p.busy }()
	}
	time.Sleep(time.Duration(nanoseconds))
}
