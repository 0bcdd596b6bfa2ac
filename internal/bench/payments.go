package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	assent "github.com/assent-tx/assent"
)

// The forms that a payment can take.
const (
	FormReservations = "reservations" // operations with reserve, confirm and cancel, under the lock mode commute
	FormStatements   = "statements"   // operations with statements, in prepared transactions
	FormLoop         = "loop"         // the hand-written loop that is the floor of Run

	// These two only change the balances, while the others also record the transfer.
	FormChanges      = "changes" // declared changes
	FormPlainCommits = "plain"   // two independent commits, which are not atomic
)

// maxPlainClients limits the clients of FormPlainCommits, because each needs its own connection to both databases.
const maxPlainClients = 64

func changesOnlyBalances(form string) bool { return form == FormChanges || form == FormPlainCommits }

const (
	hotAccount = 1
	// paymentTimeout lets every client queue for the hot account.
	paymentTimeout = time.Minute
)

// PaymentsConfig configures RunPayments. Duration and Warmup apply to each form.
type PaymentsConfig struct {
	Config
	Forms     []string      // the first is compared with the others
	Hot       bool          // credit one account instead of random ones
	Delay     time.Duration // added to a round trip from the coordinator to an agent
	Refuse    float64       // the fraction of debits that exceed the funds
	ReadEvery time.Duration // the interval at which a transaction reads the hot account; 0 means never
}

// Validate rejects settings that cannot be measured together.
func (c *PaymentsConfig) Validate() error {
	for i, form := range c.Forms {
		if form != FormLoop && form != FormPlainCommits && paymentOperations[form] == "" || slices.Contains(c.Forms[:i], form) {
			return fmt.Errorf("--payments has an unknown or repeated form %q: "+
				"use reservations, statements, loop, changes or plain, each at most once", form)
		}
		if changesOnlyBalances(form) != changesOnlyBalances(c.Forms[0]) {
			return errors.New("changes and plain write less than the other forms: compare them only with each other")
		}
	}
	switch {
	case len(c.Forms) == 0 || c.Forms[0] == FormLoop || c.Forms[0] == FormPlainCommits:
		return errors.New("--payments must begin with reservations, statements or changes, as in --payments reservations,statements")
	case c.Forms[0] == FormChanges && c.Agent == "mysql":
		return errors.New("--payments changes needs PostgreSQL: specify --participants postgres")
	case !slices.Contains([]string{"", "postgres", "mysql"}, c.Agent) || len(c.DSNs) != 2 || c.Branches != 2:
		return errors.New("--payments needs two databases: specify --participants postgres, postgres-agents or mysql, and --dsn twice")
	case c.Delay > 0 && !c.Apart:
		return errors.New("--delay needs separate agents: specify --participants postgres-agents, or mysql without --inside")
	case c.Delay < 0 || c.ReadEvery < 0:
		return errors.New("--delay and --read-every must not be negative")
	case !(c.Refuse >= 0 && c.Refuse < 1):
		return errors.New("--refuse must be at least 0 and less than 1, such as 0.5")
	case c.ReadEvery > 0 && !c.Hot:
		return errors.New("--read-every reads the hot account: add --hot")
	case slices.Contains(c.Forms, FormLoop) && (c.Hot || c.Delay > 0 || c.Refuse > 0):
		return errors.New("the loop does not support --hot, --delay or --refuse: compare with statements instead")
	case slices.Contains(c.Forms, FormPlainCommits) && (c.Hot || c.Delay > 0 || c.Refuse > 0):
		return errors.New("plain does not support --hot, --delay or --refuse: measure changes alone")
	}
	return nil
}

// PaymentsReport holds the results of RunPayments. Times are in milliseconds.
type PaymentsReport struct {
	Agent       string          `json:"agent"`
	Concurrency int             `json:"concurrency"`
	Rounds      int             `json:"rounds"`
	Hot         bool            `json:"hot"`
	Delay       float64         `json:"delay_ms"`
	Forms       []PaymentResult `json:"forms"`
	AgentRSS    float64         `json:"agent_rss_mib"` // peak of the larger separate agent, over all forms
}

// PaymentResult holds the results of one form. Rates and latencies are those of committed payments.
type PaymentResult struct {
	Form      string  `json:"form"`
	PerSecond float64 `json:"per_second"`
	Ratio     float64 `json:"ratio"` // the first form's rate divided by this one's
	P50       float64 `json:"p50_ms"`
	P99       float64 `json:"p99_ms"`
	Committed int     `json:"committed"`
	Refused   int64   `json:"refused"`   // for lack of funds
	Conflicts int64   `json:"conflicts"` // payments and reads that were aborted, and could be retried
	Reads     int     `json:"reads"`
	ReadP50   float64 `json:"read_p50_ms"`

	DatabaseCPU float64 `json:"database_cpu_us_per_payment"` // see databaseCPU
}

// paymentSeries collects the rounds of one form.
type paymentSeries struct {
	rates, ratios      []float64
	latencies, reads   []time.Duration
	refused, conflicts atomic.Int64
	databaseUs         float64
}

// payer makes payments through the Go client.
type payer struct {
	*run
	settings  *PaymentsConfig
	payments  *paymentWorkload
	cpu       databaseCPU
	committed atomic.Int64 // by every form except the loop, including the warm-up
}

// RunPayments measures the forms of a payment in alternating rounds, with the same agents and tables. A payment debits
// an account in one database and credits one in the other, and its client waits until both have committed.
func RunPayments(ctx context.Context, cfg PaymentsConfig, progress io.Writer) (*PaymentsReport, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	report := &PaymentsReport{Agent: cfg.Agent, Concurrency: cfg.Concurrency, Rounds: cfg.Rounds, Hot: cfg.Hot, Delay: ms(cfg.Delay)}
	work := newPaymentWorkload(&cfg)
	err := withWorkload(ctx, cfg.Config, work, func(b *run) (err error) {
		if b.client, err = assent.New(assent.Config{Endpoints: b.coord.urls}); err != nil {
			return err
		}
		defer b.client.Close()
		p := &payer{run: b, settings: &cfg, payments: work, cpu: newDatabaseCPU(ctx, &cfg.Config, progress)}
		if report.Forms, err = p.alternate(ctx, progress); err != nil {
			return err
		}
		if err := work.audit(ctx, int(p.committed.Load())); err != nil {
			return err
		}
		report.AgentRSS, err = work.agents.agentPeakMiB()
		return err
	})
	return report, err
}

func (p *payer) alternate(ctx context.Context, progress io.Writer) ([]PaymentResult, error) {
	forms := p.settings.Forms
	for _, form := range forms {
		if _, err := p.measure(ctx, form, p.cfg.Warmup, &paymentSeries{}); err != nil {
			return nil, fmt.Errorf("warm-up of %s: %w", form, err)
		}
	}
	series := make([]paymentSeries, len(forms))
	for round := range p.cfg.Rounds {
		for i, form := range forms {
			s := &series[i]
			rate, err := p.measureWithCPU(ctx, form, p.cfg.Duration/time.Duration(p.cfg.Rounds), s)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", form, err)
			}
			if rate == 0 {
				return nil, fmt.Errorf("%s: no payment was committed in a whole round: raise --duration", form)
			}
			s.rates = append(s.rates, rate)
			s.ratios = append(s.ratios, series[0].rates[round]/rate)
			fmt.Fprintf(progress, "round %d of %d: %-12s %7.0f payments/s\n", round+1, p.cfg.Rounds, form, rate)
		}
	}
	results := make([]PaymentResult, len(forms))
	for i, form := range forms {
		s := &series[i]
		slices.Sort(s.latencies)
		slices.Sort(s.reads)
		results[i] = PaymentResult{
			Form: form, PerSecond: Median(s.rates), Ratio: Median(s.ratios),
			P50: ms(quantile(s.latencies, 0.5)), P99: ms(quantile(s.latencies, 0.99)),
			Committed: len(s.latencies), Refused: s.refused.Load(), Conflicts: s.conflicts.Load(),
			Reads: len(s.reads), ReadP50: ms(quantile(s.reads, 0.5)),
			DatabaseCPU: s.databaseUs / float64(len(s.latencies)),
		}
	}
	return results, nil
}

// measureWithCPU also adds the databases' CPU time during the round to s.
func (p *payer) measureWithCPU(ctx context.Context, form string, duration time.Duration, s *paymentSeries) (float64, error) {
	before, err := p.cpu.usedUs()
	if err != nil {
		return 0, err
	}
	rate, err := p.measure(ctx, form, duration, s)
	if err != nil {
		return 0, err
	}
	after, err := p.cpu.usedUs()
	s.databaseUs += after - before
	return rate, err
}

// measure runs one round of a form, and returns its rate. The round lasts until its last payment has ended.
func (p *payer) measure(ctx context.Context, form string, duration time.Duration, s *paymentSeries) (float64, error) {
	if form == FormLoop {
		loop, err := p.work.floor(ctx, p.run, resourceUsage{}, duration)
		s.latencies = append(s.latencies, loop.callLatencies...)
		return loop.txnRate, err
	}
	if form == FormPlainCommits {
		few := *p.run
		few.cfg.Concurrency = min(few.cfg.Concurrency, maxPlainClients)
		paid, err := few.inParallel(ctx, duration, func(*client) error { return p.payPlainly(ctx) })
		s.latencies = append(s.latencies, paid.latencies...)
		return paid.rate(), err
	}
	var reader sync.WaitGroup
	var readErr error
	if p.settings.ReadEvery > 0 {
		reader.Go(func() { readErr = p.read(ctx, duration, s) })
	}
	paid, err := p.inParallel(ctx, duration, func(c *client) error { return p.pay(ctx, form, c.next(), s) })
	reader.Wait()
	s.latencies = append(s.latencies, paid.latencies...)
	return paid.rate(), errors.Join(err, readErr)
}

type paymentPayload struct {
	Op      string `json:"op"`
	Account int    `json:"account"`
	Amount  int64  `json:"amount"`
	ID      string `json:"id,omitempty"`
}

// pay makes one payment, which must be refused if and only if it exceeds the funds.
func (p *payer) pay(ctx context.Context, form, id string, s *paymentSeries) error {
	merchant, price := hotAccount, int64(1)
	if !p.settings.Hot {
		merchant = randomAccount()
	}
	if rand.Float64() < p.settings.Refuse {
		price = overdraft + 1
	}
	if form == FormChanges {
		id = "" // no transfer is recorded
	}
	err := p.complete(ctx, s,
		assent.Operation{Service: service(customers), Payload: paymentPayload{"debit_" + form, randomAccount(), price, id}},
		assent.Operation{Service: service(merchants), Payload: paymentPayload{"credit_" + form, merchant, price, id}})
	switch aborted, ok := errors.AsType[*assent.AbortedError](err); {
	case err == nil && price > overdraft:
		return fmt.Errorf("%w: a debit that exceeds the funds was committed", errAudit)
	case err == nil:
		p.committed.Add(1)
	case ok && price > overdraft && aborted.Service == service(customers):
		s.refused.Add(1)
		return errNotCounted
	}
	return err
}

// payPlainly changes both balances in parallel, each with one prepared statement that commits by itself.
func (p *payer) payPlainly(ctx context.Context) error {
	var errs [2]error
	update := func(branch int) {
		errs[branch] = p.payments.exec(ctx, branch, updateAccount, amount(branch), randomAccount())
	}
	var credit sync.WaitGroup
	credit.Go(func() { update(merchants) })
	update(customers)
	credit.Wait()
	p.committed.Add(1)
	return errors.Join(errs[:]...)
}

// read reads the hot account in the middle of each interval, or as soon after as the previous read has ended. Each
// read must see every payment that was complete when it began.
func (p *payer) read(ctx context.Context, duration time.Duration, s *paymentSeries) error {
	start, interval := time.Now(), p.settings.ReadEvery
	for due := interval / 2; due < duration; due = max(due+interval, time.Since(start)) {
		select {
		case <-time.After(due - time.Since(start)):
		case <-ctx.Done():
			return ctx.Err()
		}
		began, payload := time.Now(), paymentPayload{Op: "read", Account: hotAccount, Amount: p.committed.Load()}
		switch err := p.complete(ctx, s, assent.Operation{Service: service(merchants), Payload: payload}); {
		case err == nil:
			s.reads = append(s.reads, time.Since(began))
		case !errors.Is(err, errNotCounted):
			return fmt.Errorf("read a balance of at least %d: %w", payload.Amount, err)
		}
	}
	return nil
}

// complete runs a transaction to its end. It returns errNotCounted after a conflict.
func (p *payer) complete(ctx context.Context, s *paymentSeries, operations ...assent.Operation) error {
	_, err := p.client.Submit(ctx, assent.Submission{Operations: operations, Completed: true, Timeout: paymentTimeout})
	if aborted, ok := errors.AsType[*assent.AbortedError](err); ok && aborted.Retryable() {
		s.conflicts.Add(1)
		return errNotCounted
	}
	return err
}

// Print writes the report in human-readable form.
func (r *PaymentsReport) Print(w io.Writer) {
	accounts := "random accounts"
	if r.Hot {
		accounts = "one hot account"
	}
	fmt.Fprintf(w, "\n%d clients, 2 %s databases, %s, %g ms delay; medians of %d rounds; audited\n",
		r.Concurrency, r.Agent, accounts, r.Delay, r.Rounds)
	fmt.Fprintln(w, "form         payments/s    p50 ms    p99 ms committed   refused conflicts     reads  read p50 ms")
	for _, f := range r.Forms {
		fmt.Fprintf(w, "%-12s %10.0f %9.2f %9.2f %9d %9d %9d %9d %12.2f\n",
			f.Form, f.PerSecond, f.P50, f.P99, f.Committed, f.Refused, f.Conflicts, f.Reads, f.ReadP50)
	}
	for _, f := range r.Forms[1:] {
		if f.Form == FormPlainCommits && r.Concurrency > maxPlainClients {
			fmt.Fprintf(w, "%s had only %d clients, because each needs its own connections\n", f.Form, maxPlainClients)
		}
		fmt.Fprintf(w, "%s to %s: %.2f times the throughput, %.2f times the p50\n", r.Forms[0].Form, f.Form, f.Ratio, r.Forms[0].P50/f.P50)
	}
	for _, f := range r.Forms {
		if f.DatabaseCPU > 0 {
			fmt.Fprintf(w, "%s: the SQL servers used %.0f us of CPU time for each payment\n", f.Form, f.DatabaseCPU)
		}
	}
	if r.AgentRSS > 0 {
		fmt.Fprintf(w, "agent memory: %.0f MiB\n", r.AgentRSS)
	}
}
