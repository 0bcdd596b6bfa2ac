package kafka

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// stepTimeout bounds the initialization of a producer, one Kafka transaction, and one fetch of markers.
	stepTimeout = 10 * time.Second
	// transactionTimeout is how long the transaction of an agent that has died can block consumers.
	transactionTimeout = 2 * stepTimeout
)

// Kafka acknowledges a commit before the commit is complete. Completing it takes two more replicated writes and a
// request. If the next transaction begins before then, the broker delays that transaction by
// add.partitions.to.txn.retry.backoff.ms. So a lane first waits settleFactor times as long as the commit took. The wait
// also lets more jobs share the next transaction.
const (
	settleFactor = 3
	maxSettle    = 20 * time.Millisecond // the default of that backoff
)

// session is one transactional producer, from its initialization to its first error.
//
// The client library can recover from some errors by itself. A session never relies on that, because the
// outcome of the interrupted transaction is known only after the markers have been read again.
type session struct {
	client *kgo.Client
	close  func() // may be called repeatedly and concurrently

	settled time.Time // when Kafka has probably completed the last transaction

	initialized atomic.Bool
	tainted     atomic.Bool
}

var errTainted = errors.New("a request of the producer was interrupted, or the producer was initialized again")

// OnBrokerE2E implements kgo.HookBrokerE2E. It detects two kinds of silent recovery:
//
//   - Initializing the producer again aborts the part of the transaction that has been sent so far.
//   - After a retried EndTxn, the first request may still be in the network. Before transaction.version=2,
//     it would commit part of the next transaction (KAFKA-17754) unless a new session fences it.
func (s *session) OnBrokerE2E(_ kgo.BrokerMetadata, key int16, e2e kgo.BrokerE2E) {
	if key == kmsg.InitProducerID.Int16() && s.initialized.Load() || key == kmsg.EndTxn.Int16() && e2e.Err() != nil {
		s.tainted.Store(true)
	}
}

// newSession returns once all earlier producers with this transactional id are fenced, and their transactions
// are complete.
func newSession(ctx context.Context, id string, options []kgo.Opt, ts *topics) (*session, error) {
	s := new(session)
	var err error
	s.client, err = kgo.NewClient(slices.Concat(options, []kgo.Opt{
		kgo.TransactionalID(id), kgo.TransactionTimeout(transactionTimeout), kgo.WithHooks(s),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ManualFlushing(), kgo.ConcurrentTransactionsBackoff(5 * time.Millisecond),
		kgo.ProducerBatchMaxBytesFn(ts.batchLimit), kgo.ProducerBatchCompression(kgo.NoCompression()),
	})...)
	if err != nil {
		return nil, err
	}
	s.close = sync.OnceFunc(s.client.Close)
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	producer, _, err := s.client.ProducerID(ctx)
	switch {
	case errors.Is(err, kerr.TransactionalIDAuthorizationFailed):
		err = errNoTransactionalID(id)
	case err == nil && producer < 0:
		err = configErrorf("the broker does not support transactions")
	}
	if err != nil {
		s.close()
		return nil, fmt.Errorf("initialize the producer: %w", err)
	}
	s.initialized.Store(true)
	return s, nil
}

func errNoTransactionalID(id string) error {
	return configErrorf("the agent's Kafka user needs the permission Write on the transactional id %q", id)
}

// commit writes the records in one Kafka transaction. The last record is for the marker topic. After an error the
// outcome is unknown, and the session must be closed. If individual records may have caused the error, failed holds the
// error of each record that was not acknowledged.
func (s *session) commit(ctx context.Context, records []*kgo.Record) (failed map[*kgo.Record]error, err error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	// Closing the client is the only way to give up on records that are in flight.
	defer context.AfterFunc(ctx, s.close)()

	if err := s.client.BeginTransaction(); err != nil {
		return nil, fmt.Errorf("begin a Kafka transaction: %w", err)
	}
	failed = make(map[*kgo.Record]error)
	var pending sync.WaitGroup
	pending.Add(len(records))
	promise := func(r *kgo.Record, cause error) { // the client calls promises serially
		if errors.Is(cause, kgo.ErrClientClosed) {
			cause = fmt.Errorf("no acknowledgment within %s", stepTimeout)
		}
		if cause != nil {
			failed[r] = fmt.Errorf("write to partition %d of topic %q: %w", r.Partition, r.Topic, cause)
			if err == nil || isFenced(cause) {
				err = failed[r]
			}
		}
		pending.Done()
	}
	for _, r := range records {
		s.client.Produce(ctx, r, promise)
	}
	_ = s.client.Flush(ctx) // fails only if ctx ends, which also fails the remaining records
	pending.Wait()
	// EndTransaction would commit whichever records have succeeded.
	if err != nil {
		if ctx.Err() != nil && failed[records[len(records)-1]] != nil {
			failed = nil // the marker hangs too, so this is an outage, and no message is to blame
		}
		return failed, err
	}
	if s.tainted.Load() {
		return nil, errTainted
	}
	start := time.Now()
	if err := s.client.EndTransaction(ctx, kgo.TryCommit); err != nil {
		return nil, fmt.Errorf("commit a Kafka transaction: %w", err)
	}
	s.settled = time.Now().Add(min(settleFactor*time.Since(start), maxSettle))
	if s.tainted.Load() {
		return nil, errTainted
	}
	return failed, nil
}

// isFenced reports whether another producer has taken over the transactional id, or the transaction has
// timed out.
func isFenced(err error) bool {
	return errors.Is(err, kerr.ProducerFenced) || errors.Is(err, kerr.InvalidProducerEpoch) || errors.Is(err, kerr.InvalidTxnState)
}
