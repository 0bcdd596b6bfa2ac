package rabbitmq

import (
	"context"
	"sync/atomic"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// A confirm takes a write to disk, which is longer than the next transaction needs to commit and publish. So the operations of a
// list are written to one channel without waiting, which keeps their order unless a queue rejects one of them. The messages
// within an operation must keep their order even then, so only operations with one message qualify.

const (
	maxPipelined = 64
	// pipelineGrace is how long the other confirms may take after the first message's.
	pipelineGrace = wire.ListWait / 2
)

// pipelined is a message that is published without waiting for its predecessor.
type pipelined struct {
	op         *operation
	publishing amqp.Publishing
	attempt    *attempt

	unconfirmed, rejected atomic.Bool // the channel's goroutine may outlive the call
}

// Pipeline is the optional method of publish.Broker.
func (b *broker) Pipeline(ctx context.Context, ops []*operation) {
	conn := b.publishing.current()
	if conn == nil {
		return
	}
	list := b.admitPipelined(conn, ops)
	if len(list) > 1 {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		_ = conn.use(ctx, func(ch *channel) error { return b.storePipelined(ctx, ch, list, cancel) }) // Publish reports what has failed
	}
	blame := !conn.abandoned() && conn.blockage() == nil
	for i, m := range list {
		v := inconclusive
		if m.rejected.Load() {
			v = rejected
		} else if m.unconfirmed.Load() && blame {
			v, blame = silent, false // its queue may have blocked the channel, and so the later messages
		}
		m.attempt.hurried = i > 0 // it has had only pipelineGrace
		m.attempt.end(v)
	}
}

// admitPipelined returns the leading operations that may be pipelined. The caller must end their attempts.
func (b *broker) admitPipelined(conn *connection, ops []*operation) (list []*pipelined) {
	for _, op := range ops[:min(len(ops), maxPipelined)] {
		if len(op.Messages) > 1 || b.sequencer.HasProgress(op) {
			break
		}
		p, err := encode(&op.Messages[0], conn.Config.FrameSize)
		if err != nil {
			break
		}
		a := b.failing.admitHealthy(&op.Messages[0])
		if a == nil {
			break
		}
		list = append(list, &pipelined{op: op, publishing: p, attempt: a})
	}
	return list
}

// storePipelined publishes the messages, and records each confirm, even after ctx is done. It calls giveUp when the call should
// no longer wait.
func (b *broker) storePipelined(ctx context.Context, ch *channel, list []*pipelined, giveUp func()) (err error) {
	type outcome struct {
		*pipelined
		acked bool
	}
	outcomes, sent := make(chan outcome, len(list)), 0
	for _, m := range list {
		var confirm *amqp.DeferredConfirmation
		if confirm, err = ch.send(ctx, m.op.Messages[0].To, m.publishing); err != nil {
			break
		}
		m.unconfirmed.Store(true)
		sent++
		go func() { outcomes <- outcome{m, confirm.Wait()} }() // a queue that hangs must not hide the confirms of others
	}
	returned := map[string]bool{}
	for range sent {
		o := <-outcomes
		for len(ch.returns) > 0 { // a return precedes its confirm; see store
			returned[(<-ch.returns).MessageId] = true
		}
		switch m := &o.op.Messages[0]; {
		case !o.acked:
			o.rejected.Store(!ch.IsClosed())
		case !returned[m.ID]:
			b.sequencer.MarkStored(o.op)
		case !b.isMandatory(m.To):
			b.discarded.Inc()
			b.sequencer.MarkStored(o.op)
		}
		if o.unconfirmed.Store(false); o.acked {
			o.attempt.answer()
		}
		if o.pipelined == list[0] {
			defer time.AfterFunc(pipelineGrace, giveUp).Stop()
		}
	}
	return err
}
