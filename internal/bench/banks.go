package bench

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// A bank is one MySQL or Redis participant with benchAccounts accounts. It records the ID of every transfer.
type bank interface {
	// agent returns the DSN and the additional flags for the bank's agent.
	agent() (dsn string, flags []string)
	// payload appends the agent's payload for one side of a transfer.
	payload(dst *strings.Builder, id string, account, amount int)
	// connect returns a session for one transfer of the hand-written loop.
	connect(ctx context.Context) (bankSession, error)
	// read returns the bank's committed contents, or an error if it has prepared branches.
	read(ctx context.Context) (transfers []string, balance int, err error)
	close()
}

// bankSession is one branch of a hand-written two-phase commit. Each phase is one round trip and one synced
// write.
type bankSession interface {
	prepare(ctx context.Context, id string, account, amount int) error
	// finish commits or rolls back, and releases the session. It may be called without a successful prepare.
	finish(ctx context.Context, commit bool) error
}

// bankKinds opens and empties the bank with the given index, for each kind of agent.
var bankKinds = map[string]func(ctx context.Context, dsn string, index, clients int) (bank, error){
	"mysql": openMySQL,
	"redis": openRedis,
}

// bankWorkload transfers money between banks, each behind an agent. Its floor is a hand-written loop without a
// coordinator or a log, which prepares at all banks in parallel and then commits in parallel.
type bankWorkload struct {
	agentSet
	cfg   Config
	banks []bank
	base  int // transfers that existed at the last reset
	loops int // transfers made by the floor since then
}

func (w *bankWorkload) setUp(ctx context.Context, dir string) ([]string, error) {
	if err := w.cfg.checkDSNs(); err != nil {
		return nil, err
	}
	for i, dsn := range w.cfg.DSNs {
		k, err := bankKinds[w.cfg.Agent](ctx, dsn, i, w.cfg.Concurrency)
		if err != nil {
			return nil, fmt.Errorf("database %d: %w", i+1, err)
		}
		w.banks = append(w.banks, k)
		agentDSN, flags := k.agent()
		w.specs = append(w.specs, agentSpec{w.cfg.Agent, service(i), agentDSN, flags, w.cfg.separateAgents()})
	}
	return w.serveFlags(dir)
}

func (w *bankWorkload) start(ctx context.Context, b *run) error { return w.startAgents(ctx, b) }

func (w *bankWorkload) stop() {
	w.stopAgents()
	for _, k := range w.banks {
		k.close()
	}
}

func randomAccount() int { return 1 + rand.IntN(benchAccounts) }

func (w *bankWorkload) operation(dst *strings.Builder, branch int, id string) string {
	account := randomAccount()
	w.banks[branch].payload(dst, id, account, amount(branch))
	return "accounts/" + strconv.Itoa(account)
}

func (w *bankWorkload) floor(ctx context.Context, b *run, _ resourceUsage, duration time.Duration) (floor, error) {
	loop, err := b.inParallel(ctx, duration, func(c *client) error { return w.manualTransfer(ctx, "hand-"+c.next()) })
	if err != nil {
		return floor{}, fmt.Errorf("the hand-written loop: %w", err)
	}
	w.loops += len(loop.latencies)
	return floor{txnRate: loop.rate(), callLatencies: loop.latencies}, nil
}

// manualTransfer executes one transfer without a coordinator.
func (w *bankWorkload) manualTransfer(ctx context.Context, id string) (err error) {
	// An interrupted transfer must still finish, or its prepared branches would block the next run.
	ctx = context.WithoutCancel(ctx)
	var sessions []bankSession
	each := func(f func(s bankSession, branch int) error) error {
		errs := make([]error, len(sessions))
		var wg sync.WaitGroup
		for i, s := range sessions {
			wg.Go(func() { errs[i] = f(s, i) })
		}
		wg.Wait()
		return errors.Join(errs...)
	}
	defer func() {
		commit := err == nil
		err = errors.Join(err, each(func(s bankSession, _ int) error { return s.finish(ctx, commit) }))
	}()
	for _, k := range w.banks { // in order, so that clients cannot deadlock on limited pools
		s, err := k.connect(ctx)
		if err != nil {
			return err
		}
		sessions = append(sessions, s)
	}
	return each(func(s bankSession, branch int) error { return s.prepare(ctx, id, randomAccount(), amount(branch)) })
}

func (w *bankWorkload) reset(ctx context.Context) error {
	transfers, _, err := w.banks[0].read(ctx)
	w.base, w.loops = len(transfers), 0
	return err
}

// audit checks that all banks hold the same transfers, as many as were committed, and that the balances match
// them.
func (w *bankWorkload) audit(ctx context.Context, transactions int) error {
	return auditEventually(ctx, func() error { return w.compare(ctx, w.base+w.loops+transactions) })
}

func (w *bankWorkload) compare(ctx context.Context, want int) error {
	var first []string
	for i, k := range w.banks {
		transfers, balance, err := k.read(ctx)
		if err != nil {
			return fmt.Errorf("database %d: %w", i+1, err)
		}
		slices.Sort(transfers)
		if i == 0 {
			first = transfers
		}
		switch {
		case len(transfers) != want:
			return fmt.Errorf("database %d has %d transfers, want %d", i+1, len(transfers), want)
		case balance != amount(i)*want:
			return fmt.Errorf("the balances of database %d sum to %d after %d transfers", i+1, balance, want)
		case !slices.Equal(transfers, first):
			return fmt.Errorf("databases 1 and %d hold different transfers", i+1)
		}
	}
	return nil
}
