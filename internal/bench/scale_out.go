package bench

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"strings"
	"time"

	assent "github.com/assent-tx/assent"
)

// Nodes that share one machine cannot show the rate that they would reach on a machine each. CPU quotas do not help,
// because idle work uses up much of a small quota. So this file counts work instead of measuring a rate. It first counts
// what the idle cluster does in a second, and then subtracts that from the work of a fixed number of transactions.
//
// A node that waits for the CPU also does less idle work, so the subtraction can remove too much. The CPU time without
// the subtraction is therefore reported too, and the true cost lies between the two.

const (
	scaleOutTable    = "scale-out"
	scaleOutServices = 96 // enough to give every shard a similar share of the locks
	idleTime         = 5 * time.Second
	bursts           = 10
	burstPerNode     = 64 // transactions; otherwise a larger cluster would be less busy, and share fewer appends
	singles          = 100
)

// Costs is the work of a cluster with a shard for each node.
type Costs struct {
	Nodes  int  `json:"nodes"`
	Idle   Work `json:"idle"`   // of the average node, in one second
	Burst  Work `json:"burst"`  // of all nodes, for each transaction of a burst
	Single Work `json:"single"` // of all nodes, for a transaction that runs alone

	GrossBurstCPUUs float64 `json:"gross_burst_cpu_us"` // Burst.CPUUs with the idle work
	MaxIdleBytes    float64 `json:"max_idle_bytes"`     // of the node that sends the most, in one second
	RepeatedCalls   int     `json:"repeated_calls"`
	Elections       uint64  `json:"elections"` // during the measurement; they inflate the counts
}

// Work is an amount of work by nodes.
type Work struct {
	CPUUs   float64 `json:"cpu_us"`
	Appends float64 `json:"appends"` // an entry counts once, however many replicas store it
	Bytes   float64 `json:"bytes"`   // sent to other nodes
}

func (w Work) minus(o Work) Work {
	return Work{w.CPUUs - o.CPUUs, w.Appends - o.Appends, w.Bytes - o.Bytes}
}

func (w Work) times(f float64) Work { return Work{w.CPUUs * f, w.Appends * f, w.Bytes * f} }

// reading is the work of all nodes since their start.
type reading struct {
	Work
	at        time.Time
	nodeBytes []float64
	terms     uint64
}

func (b *run) read(ctx context.Context) (reading, error) {
	nodes := b.coord.nodes
	entries, terms, err := nodes.Appends(ctx)
	if err != nil {
		return reading{}, err
	}
	r := reading{Work: Work{Appends: float64(entries)}, at: time.Now(), terms: terms}
	for _, n := range nodes.Nodes {
		us, err := cpuUs(n.Pid())
		if err != nil {
			return reading{}, err
		}
		sent := float64(nodes.Links.SentBytes(n.Name))
		r.CPUUs, r.Bytes, r.nodeBytes = r.CPUUs+us, r.Bytes+sent, append(r.nodeBytes, sent)
	}
	return r, nil
}

// costsOf derives the costs from readings before and after each phase: idle, bursts and single transactions.
func costsOf(start, idled, burst, single reading) *Costs {
	nodes, seconds := len(start.nodeBytes), idled.at.Sub(start.at).Seconds()
	idle := idled.minus(start.Work).times(1 / seconds)
	perTxn := func(from, to reading, transactions int) Work {
		w := to.minus(from.Work).minus(idle.times(to.at.Sub(from.at).Seconds())).times(1 / float64(transactions))
		return Work{max(w.CPUUs, 0), max(w.Appends, 0), max(w.Bytes, 0)}
	}
	inBursts := bursts * burstPerNode * nodes
	c := &Costs{
		Nodes: nodes, Idle: idle.times(1 / float64(nodes)), Elections: single.terms - start.terms,
		Burst: perTxn(idled, burst, inBursts), Single: perTxn(burst, single, singles),
		GrossBurstCPUUs: (burst.CPUUs - idled.CPUUs) / float64(inBursts),
	}
	for i := range nodes {
		c.MaxIdleBytes = max(c.MaxIdleBytes, (idled.nodeBytes[i]-start.nodeBytes[i])/seconds)
	}
	return c
}

// countCosts counts the work of a cluster of the given size. Its data goes into a new directory below dir, or into a
// temporary directory if dir is empty.
func countCosts(ctx context.Context, binary, dir string, nodes int) (costs *Costs, err error) {
	if dir, err = os.MkdirTemp(dir, "assent-bench-"); err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	cfg := Config{Binary: binary, Dir: dir, Nodes: nodes, Shards: nodes, Concurrency: 1, Branches: 2, Spread: scaleOutServices, proxied: true}
	err = withCoordinator(ctx, cfg, func(b *run) (err error) {
		costs, err = b.costs(ctx)
		return err
	})
	return costs, err
}

func (b *run) costs(ctx context.Context) (*Costs, error) {
	var err error
	if b.client, err = assent.New(assent.Config{Endpoints: b.coord.urls}); err != nil {
		return nil, err
	}
	defer b.client.Close()
	var readings []reading
	committed, burst := 0, burstPerNode*b.cfg.Nodes
	for _, phase := range []struct {
		rounds, atOnce int
		rest           time.Duration
	}{
		{2, burst, time.Second}, // the warm-up, which opens the connections
		{0, 0, idleTime},
		{bursts, burst, 0},
		{singles, 1, 0},
	} {
		for range phase.rounds {
			if err := b.transfers(ctx, committed, phase.atOnce); err != nil {
				return nil, err
			}
			committed += phase.atOnce
		}
		select {
		case <-time.After(phase.rest):
		case <-ctx.Done():
		}
		r, err := b.read(ctx)
		if err != nil {
			return nil, err
		}
		readings = append(readings, r)
	}
	if err := b.work.audit(ctx, committed); err != nil {
		return nil, err
	}
	costs := costsOf(readings[0], readings[1], readings[2], readings[3])
	costs.RepeatedCalls = b.repeatedCalls()
	return costs, nil
}

// transfers runs n transactions at once, numbered from first, and waits until they are complete. Each locks a key of its
// own at each of Config.Branches random services. Its idempotency key determines its home shard.
func (b *run) transfers(ctx context.Context, first, n int) error {
	payload, results := strings.Repeat("x", 64), make(chan error, n)
	for i := range n {
		key := fmt.Sprint("transfer-", first+i)
		s := assent.Submission{IdempotencyKey: &key, Completed: true}
		for _, at := range rand.Perm(b.cfg.Spread)[:b.cfg.Branches] {
			s.Operations = append(s.Operations, assent.Operation{Service: service(at), Payload: payload, Locks: []assent.Lock{{Key: "k/" + key}}})
		}
		go func() {
			_, err := b.client.Submit(ctx, s)
			results <- err
		}()
	}
	var failure error
	for range n {
		failure = cmp.Or(failure, <-results)
	}
	return failure
}

// printCosts writes a Markdown table, as docs/reference/performance.md has it.
func printCosts(w io.Writer, clusters []*Costs) {
	const nameWidth, figureWidth = 38, 6
	fmt.Fprintf(w, "\n%s: a shard for each node\n\n", scaleOutTable)
	row := func(name string, decimals int, of func(*Costs) float64) {
		fmt.Fprintf(w, "| %-*s |", nameWidth, name)
		for _, c := range clusters {
			fmt.Fprintf(w, " %*.*f |", figureWidth, decimals, of(c))
		}
		fmt.Fprintln(w)
	}
	row("nodes", 0, func(c *Costs) float64 { return float64(c.Nodes) })
	fmt.Fprintf(w, "|-%s-|%s\n", strings.Repeat("-", nameWidth), strings.Repeat("-"+strings.Repeat("-", figureWidth)+":|", len(clusters)))
	row("Idle node: % of a core", 1, func(c *Costs) float64 { return c.Idle.CPUUs / 1e4 })
	row("appends a second", 1, func(c *Costs) float64 { return c.Idle.Appends })
	row("kB a second", 0, func(c *Costs) float64 { return c.Idle.Bytes / 1e3 })
	row("kB a second, at the busiest node", 0, func(c *Costs) float64 { return c.MaxIdleBytes / 1e3 })
	row("Transaction in a burst: CPU time in µs", 0, func(c *Costs) float64 { return c.Burst.CPUUs })
	row("the same, with the idle work", 0, func(c *Costs) float64 { return c.GrossBurstCPUUs })
	row("appends", 2, func(c *Costs) float64 { return c.Burst.Appends })
	row("kB", 1, func(c *Costs) float64 { return c.Burst.Bytes / 1e3 })
	row("Transaction alone: CPU time in µs", 0, func(c *Costs) float64 { return c.Single.CPUUs })
	row("appends", 1, func(c *Costs) float64 { return c.Single.Appends })
	row("kB", 1, func(c *Costs) float64 { return c.Single.Bytes / 1e3 })
	row("Repeated calls", 0, func(c *Costs) float64 { return float64(c.RepeatedCalls) })
	row("Elections", 0, func(c *Costs) float64 { return float64(c.Elections) })
	fmt.Fprintln(w, "\nA transaction's figures are for all nodes together, without their idle work. kB: sent to other nodes.\n"+
		"The protocol allows repeated calls. Elections and other programs on the machine distort the figures.")
}
