package bench

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/http"
	"strconv"
	"strings"
	"time"

	assent "github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// Harness is a running coordinator with its participants and clients, on which a caller can run its own rounds.
// It runs one load at a time.
type Harness struct {
	b         *run
	committed int // since the last reset
}

// WithHarness starts a coordinator and its participants, calls measure, and then stops them.
func WithHarness(ctx context.Context, cfg Config, measure func(*Harness) error) error {
	return withCoordinator(ctx, cfg, func(b *run) error { return measure(&Harness{b: b}) })
}

// Load says what each client does. The zero value submits the same transactions as Run.
type Load struct {
	Wait  string // the submissions' field "wait"; empty means "decided"
	Keyed bool   // each submission has a new idempotency key
	// Transact, if set, runs each transaction in place of a submission. It gets a unique name, and may return ErrDone.
	Transact func(name string) error
}

func (h *Harness) run(ctx context.Context, load Load, duration time.Duration) (s sample, err error) {
	if load.Transact != nil {
		s, err = h.b.inParallel(ctx, duration, func(c *client) error { return load.Transact(c.next()) })
	} else {
		b := *h.b
		b.wait, b.keyed = load.Wait, load.Keyed
		s, err = b.transactions(ctx, duration)
	}
	h.committed += len(s.latencies)
	return s, err
}

// Run runs a load without measuring it. The next audit covers its transactions.
func (h *Harness) Run(ctx context.Context, load Load, duration time.Duration) error {
	_, err := h.run(ctx, load, duration)
	return err
}

// WarmUp submits transactions for Config.Warmup, and then resets the participants.
func (h *Harness) WarmUp(ctx context.Context) error {
	if err := h.Run(ctx, Load{}, h.b.cfg.Warmup); err != nil {
		return fmt.Errorf("warm-up: %w", err)
	}
	return h.Reset(ctx)
}

// Reset audits the transactions so far, and makes the participants forget them.
func (h *Harness) Reset(ctx context.Context) error {
	if err := h.b.work.audit(ctx, h.committed); err != nil {
		return err
	}
	h.committed = 0
	return h.b.work.reset(ctx)
}

// URLs returns the URLs of the nodes.
func (h *Harness) URLs() []string { return h.b.coord.urls }

// ParticipantURL returns the URL that all participants share. They must be HTTP services.
func (h *Harness) ParticipantURL() string {
	w := h.b.work.(*httpWorkload)
	return w.parts.url + w.path
}

// Do sends a request over the clients' connections, and returns the status and the body of the response.
func (h *Harness) Do(req *http.Request) (int, []byte, error) { return h.b.do(req, nil) }

// Submission returns the id and the JSON body of a new transaction.
func (h *Harness) Submission() (txnid.ID, string) { return h.b.nextSubmission() }

// Operations returns the operations of a transaction for the Go client. Its name must be unique.
func (h *Harness) Operations(name string) []assent.Operation {
	operations := make([]assent.Operation, h.b.cfg.Branches)
	for i := range operations {
		var payload strings.Builder
		key := h.b.work.operation(&payload, i, name)
		operations[i] = assent.Operation{Service: service(i), Payload: json.RawMessage(payload.String())}
		for k := range h.b.cfg.Keys {
			lock := assent.Lock{Key: key}
			if k > 0 {
				lock.Key += "-" + strconv.Itoa(k)
			}
			operations[i].Locks = append(operations[i].Locks, lock)
		}
	}
	return operations
}

// Metric returns the sum of a time series over all nodes.
func (h *Harness) Metric(ctx context.Context, name string) (sum float64, err error) {
	for _, url := range h.b.coord.urls {
		text, err := h.b.metrics(ctx, url)
		if err != nil {
			return 0, err
		}
		sum += metric(text, name)
	}
	return sum, nil
}

// PeakMiB returns the peak memory of the largest node so far.
func (h *Harness) PeakMiB(ctx context.Context) (float64, error) {
	used, err := h.b.usage(ctx)
	return used.rssMiB, err
}

// Series accumulates the rounds of one side of a comparison. The zero value has none.
type Series struct {
	b      *run // of the latest round
	rounds []round
	used   resourceUsage
	total  int
}

// Measure adds one round. It ends with an audit, so that no commits spill into another side's turn.
func (s *Series) Measure(ctx context.Context, h *Harness, load Load) error {
	s.b = h.b
	start, err := h.b.usage(ctx)
	if err != nil {
		return err
	}
	txns, err := h.run(ctx, load, h.b.cfg.Duration/time.Duration(h.b.cfg.Rounds))
	if err != nil {
		return err
	}
	if len(txns.latencies) == 0 {
		return errors.New("no transaction was committed in a whole round")
	}
	end, err := h.b.usage(ctx)
	if err != nil {
		return err
	}
	s.used.add(end.minus(start))
	s.rounds, s.total = append(s.rounds, round{txns: txns}), s.total+len(txns.latencies)
	return h.b.work.audit(ctx, h.committed)
}

// Report summarizes all rounds. It has no floor.
func (s *Series) Report() *Report { return s.b.report(s.rounds, s.used, s.total) }

// Round returns the rate and the latencies of one round.
func (s *Series) Round(i int) *Report {
	return s.b.report(s.rounds[i:i+1], resourceUsage{}, len(s.rounds[i].txns.latencies))
}

// Ratio divides the rate of each round by that of the baseline, and returns the median too.
func (s *Series) Ratio(baseline *Series) (median float64, rounds []float64) {
	for i := range s.rounds {
		rounds = append(rounds, math.Round(s.rounds[i].txns.rate()/baseline.rounds[i].txns.rate()*1000)/1000)
	}
	return Median(rounds), rounds
}
