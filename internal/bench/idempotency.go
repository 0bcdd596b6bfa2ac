package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/assent-tx/assent/discovery"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

// Idempotency is the result of RunIdempotency.
type Idempotency struct {
	Goals []Goal `json:"goals"`

	Without *Report   `json:"without_keys"`
	With    *Report   `json:"with_keys"`
	Ratios  []float64 `json:"ratios"` // the rate with keys divided by the rate without, in each round

	Records        int     `json:"records"`
	BytesPerRecord float64 `json:"bytes_per_record"`
}

// RunIdempotency compares transactions that each have a new idempotency key with transactions that have none, at a
// node whose archive starts with the given number of keys.
func RunIdempotency(ctx context.Context, cfg Config, records int, progress io.Writer) (*Idempotency, error) {
	if records < 1 || cfg.Nodes > 1 || cfg.Shards > 1 {
		return nil, errors.New("this measurement needs one node, one shard and at least one record")
	}
	dir, err := scratchDir(cfg.Dir)
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	cfg.Dir, cfg.ServeFlags = dir, []string{"--retention", "1s", "--history-bytes", "1TiB"}
	cfg.Warmup = max(cfg.Warmup, txn.WatermarkLagMs*time.Millisecond)

	node, err := serveproc.New(cfg.Binary, filepath.Join(dir, coordinatorDir), cfg.ServeFlags...)
	if err != nil {
		return nil, err
	}
	defer node.Kill()
	archive := Archive{Records: records, keyed: true}
	if err := startWithArchive(ctx, node, &archive, progress); err != nil {
		return nil, err
	}
	node.Terminate()

	var h History
	if err := withCoordinator(ctx, cfg, func(without *run) error {
		with := *without
		with.keyed = true
		if err := with.checkArchivedKey(ctx); err != nil {
			return err
		}
		return h.measureLoad(ctx, progress, "keys", without, &with)
	}); err != nil {
		return nil, err
	}
	return &Idempotency{
		Without:        h.Without,
		With:           h.With,
		Ratios:         h.Ratios,
		Records:        records,
		BytesPerRecord: archive.BytesPerRecord,
		Goals: []Goal{{
			Name: "throughput with keys", Got: median(h.Ratios), Limit: 0.9, Least: true,
			From: fmt.Sprintf("%.0f txn/s at %.0f us each, without %.0f at %.0f us",
				h.With.TxnPerSecond, h.With.CoordinatorCPU, h.Without.TxnPerSecond, h.Without.CoordinatorCPU),
		}},
	}, nil
}

func archivedKey(number int) string { return "order/" + strconv.Itoa(number) }

// checkArchivedKey returns an error unless the node rejects other work under the oldest key of its archive.
func (b *run) checkArchivedKey(ctx context.Context) error {
	id, body := b.keyedSubmission(newID(), archivedKey(1))
	_, response, err := b.submit(ctx, &client{}, id, body)
	if err == nil && !strings.Contains(string(response), discovery.ReasonIdempotencyKeyConflict) {
		err = fmt.Errorf("the node does not know the keys in its archive: %s", response)
	}
	return err
}

// nextSubmission returns the id and the body of a new transaction.
func (b *run) nextSubmission() (txnid.ID, string) {
	id := newID()
	if b.keyed {
		return b.keyedSubmission(id, id.String())
	}
	return id, b.submission(id)
}

func (b *run) keyedSubmission(id txnid.ID, key string) (txnid.ID, string) {
	id = id.ForKey(key)
	return id, `{"idempotency_key":"` + key + `",` + b.submission(id)[1:]
}

// Print writes the report in human-readable form.
func (r *Idempotency) Print(w io.Writer) {
	fmt.Fprintln(w)
	printGoals(w, r.Goals)
	fmt.Fprintf(w, "the archive started with %d keys, at %.0f bytes on disk for each record\n", r.Records, r.BytesPerRecord)
}
